"""Translates a client's TLS settings into those of a native connection."""

from __future__ import annotations

import os
import ssl
from functools import cache, lru_cache
from importlib import import_module
from typing import Any, Optional, Union
from urllib.parse import urlencode

from .._settings.server import SecretStr
from .._signatures import signature_of
from .._types import ServerConfig

TLS_SETTINGS = {
    "ssl_keyfile", "ssl_certfile", "ssl_cert_reqs", "ssl_ca_certs", "ssl_ca_data", "ssl_check_hostname",
    "ssl_context",
}  # fmt: skip


def set_tls(server: ServerConfig, kwargs: dict[str, Any]) -> Optional[str]:
    """Copies the client's TLS settings to `server`. Returns the reason if that is impossible."""
    required = kwargs.get("ssl_cert_reqs", "required")
    query = {}
    if kwargs.get("ssl_context") is not None:
        return "it has been given ssl_context"
    if required in (None, "none", ssl.CERT_NONE):
        query["ssl_cert_reqs"] = "none"
    elif required not in ("required", ssl.CERT_REQUIRED):
        return f"it has been given ssl_cert_reqs={required!r}"
    else:
        query["ssl_check_hostname"] = str(bool(kwargs["ssl_check_hostname"]))
        if kwargs.get("ssl_ca_certs") and not kwargs.get("ssl_ca_data"):
            query["ssl_ca_certs"] = kwargs["ssl_ca_certs"]
        else:
            server["tls_roots"] = trusted_roots(kwargs)
            if not server["tls_roots"]:
                return "its trusted CA certificates cannot be listed"
    # Pass paths, which each new connection reads again, because certificates are rotated.
    query.update({name: kwargs[name] for name in ("ssl_certfile", "ssl_keyfile") if kwargs.get(name)})
    server["url"] = SecretStr(server["url"] + ("&" if "?" in server["url"] else "?") + urlencode(query))
    return None


@cache
def checks_names(module: str) -> bool:
    """The default of `ssl_check_hostname` in this library: true since redis-py 6, false in
    valkey-py."""
    connection = import_module(f"{module.rpartition('.')[0]}.connection").SSLConnection
    return bool(signature_of(connection).parameters["ssl_check_hostname"].default)


def trusted_roots(kwargs: dict[str, Any]) -> bytes:
    """The authorities that the client trusts, as PEM. They are parsed again if a file changes."""
    # A template may leave the name empty, which counts as unset.
    file = kwargs.get("ssl_ca_certs") or None
    data = kwargs.get("ssl_ca_data")
    system = ssl.get_default_verify_paths()
    versions = tuple(map(_file_version, (file, system.cafile, system.capath)))
    return _parsed_roots(file, data if data is None or isinstance(data, str) else bytes(data), versions)


def _file_version(path: Optional[str]) -> object:
    if not path:
        return None
    found = os.stat(path)
    return path, found.st_ino, found.st_size, found.st_mtime_ns


@lru_cache(maxsize=64)
def _parsed_roots(file: Optional[str], data: Union[str, bytes, None], _versions: object) -> bytes:
    context = ssl.create_default_context(cafile=file, cadata=data)
    found = context.get_ca_certs(binary_form=True)
    return "".join(map(ssl.DER_cert_to_PEM_cert, found)).encode()
