"""Reads the server addresses from a Sentinel or cluster client."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Optional, Union
from urllib.parse import quote, urlencode

from .._borrowed import redis_py
from .._origins import base_named, base_names, package_of, qualified_name
from . import reasons
from .address_remap import RemapCallback, remap_of
from .login import LoginEncoding
from .pools import pool_class
from .startup_nodes import StartupNodes

FAMILIES = ("redis", "redis.asyncio", "valkey", "valkey.asyncio")
_SENTINEL_POOLS = {f"{family}.sentinel.SentinelConnectionPool" for family in FAMILIES}
TLS_CONNECTIONS = {f"{family}.connection.SSLConnection" for family in FAMILIES}
_CLUSTERS = {(f"{family}.cluster", name) for family in FAMILIES for name in ("RedisCluster", "ValkeyCluster")}
# The settings of a Sentinel connection that a URL can express.
_SENTINEL_SETTINGS = {"host", "port", "username", "password", "db"}


# The class has no `repr`, because the URL and the settings hold passwords.
@dataclass(frozen=True, repr=False)
class Endpoint:
    """Where and how a client connects. `url` lacks its leading `redis` or `rediss`."""

    url: str
    settings: dict[str, Any]
    encrypted: bool
    #: The settings of each Sentinel, if they use TLS.
    sentinel_tls: tuple[dict[str, Any], ...] = ()
    address_remap: Optional[RemapCallback] = None
    startup_nodes: Optional[StartupNodes] = None


def is_cluster(client: Any) -> bool:
    """A test's subclass may skip the library's constructor, and then knows no nodes."""
    return cluster_class(client) is not None and hasattr(client, "nodes_manager")


def cluster_class(client: Any) -> Any:
    """The cluster class of redis-py or valkey-py that `client` is an instance of, if any."""
    return base_named(type(client), _CLUSTERS)


def switches_databases(client: Any) -> bool:
    return "MultiDBClient" in base_names(client.__class__)


def from_cluster(client: Any) -> Union[Endpoint, str]:
    """The cluster's startup nodes, or the reason why the client is unsupported."""
    manager = client.nodes_manager
    hook = f"{package_of(cluster_class(client))}_connect_func"
    if getattr(client, "user_on_connect_func", None) is not None:
        return reasons.given([hook])
    settings = dict(getattr(client, "connection_kwargs", None) or manager.connection_kwargs)
    # A user's hook was refused above. The library's own hook only sends `READONLY` to replicas.
    settings.pop(hook, None)
    kind = settings.pop("connection_class", None)
    encrypted = bool(settings.pop("ssl", False)) or (kind is not None and "SSL" in kind.__name__)
    for name in ("response_callbacks", "host", "port"):
        settings.pop(name, None)
    # These need no `address_remap`: they are the user's own, or the client has translated them.
    nodes = StartupNodes.of(client)
    hosts = ",".join(host_port(*address) for address in nodes.hosts)
    return Endpoint(f"+cluster://{hosts}", settings, encrypted, address_remap=remap_of(client), startup_nodes=nodes)


def from_sentinels(pool: Any, neutral: set[str]) -> Optional[Union[Endpoint, str]]:
    """The pool's Sentinels, the reason why they are unsupported, or `None` for a pool without
    Sentinels. `neutral`: the settings to ignore."""
    if qualified_name(pool_class(pool)) not in _SENTINEL_POOLS:
        return None
    manager = pool.sentinel_manager
    redis_py.SENTINEL.is_usable(type(manager))
    if manager.min_other_sentinels or redis_py.forced_address(manager):
        return "it has been given min_other_sentinels or force_master_ip"
    asked = [sentinel.connection_pool.connection_kwargs for sentinel in manager.sentinels]
    unsupported = sorted(
        {key for kwargs in asked for key, value in kwargs.items() if value} - neutral - _SENTINEL_SETTINGS
    )
    if unsupported:
        return reasons.given(unsupported, "its Sentinels have")
    kinds = {qualified_name(sentinel.connection_pool.connection_class) for sentinel in manager.sentinels}
    has_tls = any("SSL" in kind for kind in kinds)
    if has_tls and not kinds <= TLS_CONNECTIONS:
        return f"the connections of its Sentinels are {', '.join(sorted(kinds))}"
    try:
        logins = {LoginEncoding.of(type(pool).__module__, kwargs).login(kwargs) for kwargs in asked}
    except UnicodeError:
        return "the user or password of its Sentinels is not UTF-8"
    if len(logins) != 1:
        return "its Sentinels have several passwords"
    encrypted = "SSL" in pool.connection_class.__name__
    parameters = dict(
        zip(("sentinel_username", "sentinel_password"), logins.pop()),
        sentinel_ssl=has_tls != encrypted and str(has_tls).lower(),
    )
    query = urlencode({name: value for name, value in parameters.items() if value})
    settings = {key: value for key, value in pool.connection_kwargs.items() if key != "connection_pool"}
    hosts = ",".join(host_port(kwargs["host"], kwargs["port"]) for kwargs in asked)
    service = quote(str(pool.service_name), safe="")
    database = int(settings.get("db") or 0)
    url = f"+sentinel://{hosts}/{service}/{database}" + (f"?{query}" if query else "")
    return Endpoint(url, settings, encrypted, tuple(asked) if has_tls else ())


def host_port(host: Any, port: Any) -> str:
    name = str(host or "localhost")
    return f"{f'[{name}]' if ':' in name else quote(name)}:{int(port or 6379)}"
