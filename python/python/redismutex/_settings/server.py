"""Makes and compares the `ServerConfig` of a native connection."""

from __future__ import annotations

from typing import Optional

from .._types import ServerConfig
from .connection import NO_FAILOVER


class SecretStr(str):
    """A string whose `repr` is masked, because error reports show local variables."""

    def __repr__(self) -> str:
        return "'***'"


def server_at(url: str) -> ServerConfig:
    """The configuration that has nothing but `url`."""
    return {
        "url": SecretStr(url),
        "others": [],
        "username": None,
        "password": None,
        "credentials": None,
        "address_remap": None,
        "startup_nodes": None,
        "tls_roots": None,
        "tls_client": None,
        "failover": NO_FAILOVER,
        "socket_timeout": None,
        "names": None,
        "proxy": None,
        "fallback": None,
    }


def identity(server: ServerConfig) -> tuple[object, ...]:
    """A cache key that is equal for servers that can share a connection."""
    revealed = {
        **server,
        "url": str(server["url"]),
        "others": [str(url) for url in server["others"]],
        "password": server["password"] and str(server["password"]),
    }
    names = sorted(revealed.keys() - {"names", "proxy", "fallback", "tls_roots", "startup_nodes"})
    # The roots are too long for a `repr`, and `bytes` remember their hash.
    return server["tls_roots"], SecretStr(repr([revealed[name] for name in names]))


def user_callback(server: ServerConfig) -> Optional[str]:
    """The name of a callback of the user that a native connection calls, if there is one."""
    if server["credentials"] is not None:
        return "credential provider"
    return None if server["address_remap"] is None else "address_remap"
