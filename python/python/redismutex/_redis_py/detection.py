"""Whether a client's connection can be reproduced exactly, and how.

Knows the settings of redis-py and valkey-py. Must not open anything. A setting that is not
understood is left to the user's own client: a guess might reach another server, hence another lock.
"""

from __future__ import annotations

import ssl
import sys
from dataclasses import dataclass
from typing import Any, Optional, Union
from urllib.parse import quote, quote_plus, urlencode

from .. import _core
from .._settings import UNSET
from .._types import Server, Who
from ..errors import MutexConfigError
from . import overrides, patches, proxies, tls_fallback, topology
from .patches import greenlets

__all__ = [
    "Unknown",
    "greenlets",
    "has_fallen_back",
    "identity",
    "is_async_client",
    "is_client",
    "is_several",
    "is_url",
    "of_client",
    "of_several",
    "of_url",
    "refuse_replica",
    "shown",
]

_SCHEMES = {
    f"{server}{kind}"
    for server in ("redis", "rediss", "valkey", "valkeys")
    for kind in ("", "+sentinel", "+cluster")
} | {"redis+unix", "valkey+unix", "unix", "sentinel"}
_FAMILIES = ("redis", "redis.asyncio", "valkey", "valkey.asyncio")
_PLAIN = {f"{family}.connection.Connection" for family in _FAMILIES}
_UNIX = {f"{family}.connection.UnixDomainSocketConnection" for family in _FAMILIES}
_TLS = {f"{family}.connection.SSLConnection" for family in _FAMILIES}
_POOLS = {
    f"{family}.connection.{pool}" for family in _FAMILIES for pool in ("ConnectionPool", "BlockingConnectionPool")
}
# Settings of the client's own sockets, replies and retries: they do not say where the server is or
# who we are.
_NEUTRAL = {
    "socket_timeout", "socket_connect_timeout", "socket_read_size", "socket_keepalive",
    "socket_keepalive_options", "socket_type", "encoding", "encoding_errors", "decode_responses",
    "retry", "retry_on_timeout", "retry_on_error", "health_check_interval", "client_name", "lib_name",
    "lib_version", "driver_info", "protocol", "legacy_responses", "max_connections", "himport_registry",
    "event_dispatcher", "maint_notifications_config", "maint_notifications_pool_handler",
    "maintenance_state", "maintenance_notification_hash", "orig_host_address", "orig_socket_timeout",
    "orig_socket_connect_timeout", "oss_cluster_maint_notifications_handler", "single_connection_client",
    "parser_class",
    "cache_enabled", "cache_max_size", "cache_ttl", "cache_policy", "cache_deny_list", "cache_allow_list",
}  # fmt: skip
_PLACE = {"host", "port", "path", "db", "username", "password", "credential_provider"}
_TLS_KNOWN = {
    "ssl_keyfile", "ssl_certfile", "ssl_cert_reqs", "ssl_ca_certs", "ssl_ca_data", "ssl_check_hostname",
    "ssl_context",
}  # fmt: skip


@dataclass(frozen=True)
class Unknown:
    """It cannot be reproduced, and why."""

    reason: str


class _Secret(str):
    """Text that may hold a password. Error reports show the `repr` of local variables."""

    def __repr__(self) -> str:
        return "'***'"


def is_url(connection: object) -> bool:
    # Not by `urlsplit`, whose errors repeat the login.
    return isinstance(connection, str) and _core.unquote_url(connection).partition(":")[0].lower() in _SCHEMES


def is_several(connection: object) -> bool:
    """Whether it names independent servers that vote."""
    return isinstance(connection, (list, tuple)) and len(connection) > 0


def shown(connection: object) -> str:
    """A client or URL for people and logs, without its password."""
    if isinstance(connection, (list, tuple)):
        return " and ".join(shown(one) for one in connection)
    if not isinstance(connection, str):
        return f"the class {_name(connection)}" if isinstance(connection, type) else _name(type(connection))
    try:
        return _core.url_address(connection)
    except ValueError as error:
        return f"({error})"


def is_client(connection: object) -> bool:
    """Whether it looks like a client: it runs scripts at once, which a pipeline does later and a
    PubSub never."""
    runs = all(callable(getattr(connection, name, None)) for name in ("execute_command", "evalsha"))
    return runs and not any(hasattr(connection, name) for name in ("command_stack", "_command_stack"))


def is_async_client(connection: object) -> bool:
    # Not its type: a mock says of which class it is.
    mro = proxies.behind(connection).__class__.__mro__
    return any(".asyncio" in cls.__module__ or "_async" in cls.__module__ for cls in mro)


def of_url(url: str) -> Server:
    """The server that a URL names."""
    patched = patches.sockets()
    if patched and not greenlets():
        raise MutexConfigError(
            f"{patched}, and a URL would go past it: give a client of redis-py or valkey-py instead"
        )
    return _server(url)


def of_several(connections: Any) -> Server:
    """Independent servers that vote, each of them a URL or a client."""
    servers = [of_url(one) if is_url(one) else of_client(one) for one in connections]
    urls = []
    for one, server in zip(connections, servers):
        if isinstance(server, Unknown):
            raise MutexConfigError(f"{shown(one)} cannot be one of several servers: {server.reason}")
        shared = ("credentials", "tls_roots", "tls_client", "names", "proxy")
        if any(server[name] is not None for name in shared):  # type: ignore[literal-required]
            raise MutexConfigError(f"{shown(one)} cannot be one of several servers: give its URL instead")
        login = (("username", server["username"]), ("password", server["password"]))
        words = "&".join(f"{name}={quote_plus(value)}" for name, value in login if value)
        urls.append(f"{server['url']}{'&' if '?' in server['url'] else '?'}{words}" if words else server["url"])
    return {**_server(urls[0]), "others": [_Secret(url) for url in urls[1:]]}


def of_client(connection: Any, falls_back: bool = False) -> Union[Server, Unknown]:
    """The server of a client, where nothing about it is unclear. `falls_back`: whether locks may go
    through the client if only its TLS library accepts the certificates."""
    seen = overrides.seen(connection)
    unclear = patches.sockets() or seen.unclear
    if unclear:
        return Unknown(unclear)
    if topology.is_cluster(seen.client):
        found = _of_place(topology.of_cluster(seen.client), type(seen.client).__module__)
    else:
        pool = seen.client.connection_pool
        place = topology.of_sentinels(pool, _NEUTRAL)
        found = _of_pool(pool) if place is None else _of_place(place, type(pool).__module__)
    if not isinstance(found, Unknown):
        if found["url"].startswith("rediss"):
            refusal = tls_fallback.refusal(seen.client)
            if refusal and falls_back:
                return Unknown(refusal)
            found["fallback"] = seen.client if falls_back else None
        found["names"] = seen.names
        found["proxy"] = connection if proxies.depends_on_context(connection) else None
    return found


def has_fallen_back(server: Optional[Server]) -> bool:
    """Whether the locks of this server turned out to need the client's own TLS library."""
    client = server and server["fallback"]
    return client is not None and tls_fallback.refusal(client) is not None


def _of_pool(pool: Any) -> Union[Server, Unknown]:
    if _name(type(pool)) not in _POOLS:
        return Unknown(f"its connection pool is a {_name(type(pool))}")
    name, kwargs = _name(pool.connection_class), pool.connection_kwargs
    if name not in _PLAIN | _UNIX | _TLS:
        return Unknown(f"its connections are {name}")
    parser = kwargs.get("parser_class")
    if parser is not None and parser.__module__.split(".")[0] != name.split(".")[0]:
        return Unknown(f"its replies are read by {_name(parser)}")
    database = int(kwargs.get("db") or 0)
    if name in _UNIX:
        url = f"+unix://{quote(str(kwargs['path']))}?db={database}"
    else:
        url = f"://{topology.host_port(kwargs.get('host'), kwargs.get('port'))}/{database}"
    return _of_place(topology.Place(url, kwargs, name in _TLS), type(pool).__module__)


def _of_place(place: Union[topology.Place, str], module: str) -> Union[Server, Unknown]:
    if isinstance(place, str):
        return Unknown(place)
    known = _NEUTRAL | _PLACE | (_TLS_KNOWN if place.encrypted else set())
    # None, False and 0 are what one gets by not asking for a thing.
    odd = sorted(key for key, value in place.settings.items() if key not in known and value)
    if odd:
        return Unknown(f"it has been given {', '.join(odd)}")
    if _is_awaited(place.settings.get("credential_provider")):
        return Unknown("its credentials have to be awaited")
    server = _server(("rediss" if place.encrypted else "redis") + place.url)
    try:
        _identify(server, place.settings)
    except UnicodeDecodeError:
        return Unknown("its user or password is not UTF-8")
    if place.encrypted:
        unclear = _encrypt(server, {"ssl_check_hostname": _checks_names(module), **place.settings})
        if unclear:
            return Unknown(unclear)
    return server


def _identify(server: Server, kwargs: dict[str, Any]) -> None:
    username, password = map(_word, (kwargs.get("username"), kwargs.get("password")))
    # A user without a password is still that user, and not the default one.
    server["username"] = username or None
    server["password"] = _Secret(password or "") if username or password else None
    if kwargs.get("credential_provider") is not None:
        server["credentials"] = Credentials(kwargs["credential_provider"])


def _is_awaited(provider: Any) -> bool:
    """Whether a provider has credentials for asyncio only: the other method is that of the base
    class, which refuses."""
    own = getattr(type(provider), "get_credentials", None)
    return getattr(own, "__qualname__", None) == "CredentialProvider.get_credentials"


def _word(value: Any) -> Any:
    """A user or password as text: clients also take bytes, and the number that is read from a file
    of settings."""
    if isinstance(value, bytes):
        return value.decode()
    return str(value) if value else value


class Credentials:
    """Asks the user's provider, at each connection anew."""

    def __init__(self, provider: Any) -> None:
        self.provider = provider

    def __call__(self) -> Who:
        found = tuple(map(_word, self.provider.get_credentials()))
        return (found[0], found[1] or "") if len(found) == 2 else (None, found[0])

    def __repr__(self) -> str:
        # Tells connections apart; the provider lives for as long as one of them does.
        return f"Credentials({id(self.provider)})"


def _encrypt(server: Server, kwargs: dict[str, Any]) -> Optional[str]:
    """Says how to encrypt; returns what is unclear about it."""
    required, told = kwargs.get("ssl_cert_reqs", "required"), {}
    if kwargs.get("ssl_context") is not None:
        return "it has been given ssl_context"
    if required in (None, "none", ssl.CERT_NONE):
        told["ssl_cert_reqs"] = "none"
    elif required not in ("required", ssl.CERT_REQUIRED):
        return f"it has been given ssl_cert_reqs={required!r}"
    else:
        told["ssl_check_hostname"] = str(bool(kwargs["ssl_check_hostname"]))
        if kwargs.get("ssl_ca_certs") and not kwargs.get("ssl_ca_data"):
            told["ssl_ca_certs"] = kwargs["ssl_ca_certs"]
        else:
            server["tls_roots"] = _roots(kwargs)
            if not server["tls_roots"]:
                return "the authorities that it trusts cannot be listed"
    # As names of files, which are read at each connection: certificates are renewed while a process
    # runs.
    told.update({name: kwargs[name] for name in ("ssl_certfile", "ssl_keyfile") if kwargs.get(name)})
    server["url"] = _Secret(server["url"] + ("&" if "?" in server["url"] else "?") + urlencode(told))
    return None


def _checks_names(module: str) -> bool:
    """Whether clients of this module's family check the name in a certificate unless told: redis-py
    does since version 6, valkey-py does not."""
    import inspect

    connection = sys.modules[f"{module.rpartition('.')[0]}.connection"].SSLConnection
    return bool(inspect.signature(connection).parameters["ssl_check_hostname"].default)


def _roots(kwargs: dict[str, Any]) -> bytes:
    context = ssl.create_default_context(cafile=kwargs.get("ssl_ca_certs"), cadata=kwargs.get("ssl_ca_data"))
    found = context.get_ca_certs(binary_form=True)
    return "".join(map(ssl.DER_cert_to_PEM_cert, found)).encode()


def identity(server: Server) -> tuple[tuple[str, str], ...]:
    """Equal for all that are reached in the same way."""
    plain = {
        **server,
        "url": str(server["url"]),
        "others": [str(url) for url in server["others"]],
        "password": server["password"] and str(server["password"]),
    }
    names = sorted(plain.keys() - {"names", "proxy", "fallback"})
    return tuple((name, _Secret(repr(plain[name]))) for name in names)


def _server(url: str) -> Server:
    return {
        "url": _Secret(url),
        "others": [],
        "username": None,
        "password": None,
        "credentials": None,
        "tls_roots": None,
        "tls_client": None,
        "failover": UNSET,
        "names": None,
        "proxy": None,
        "fallback": None,
    }


def refuse_replica(client: Any) -> None:
    """A client that sentinels point to a replica cannot hold locks."""
    if getattr(getattr(proxies.behind(client), "connection_pool", None), "is_master", True) is False:
        raise MutexConfigError("this client reads from a replica: give the one of master_for()")


def _name(cls: type) -> str:
    return f"{cls.__module__}.{cls.__qualname__}"
