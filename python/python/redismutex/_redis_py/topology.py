"""Where the servers of a client are that does not know one server, but Sentinels or a cluster.

Knows how redis-py and valkey-py keep them. Must not know what a login or a certificate is worth.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Optional, Union
from urllib.parse import quote, urlencode

_FAMILIES = ("redis", "redis.asyncio", "valkey", "valkey.asyncio")
_SENTINEL_POOLS = {f"{family}.sentinel.SentinelConnectionPool" for family in _FAMILIES}
_CLUSTERS = {f"{family}.cluster.{name}" for family in _FAMILIES for name in ("RedisCluster", "ValkeyCluster")}
# What a client tells the Sentinels about itself and its sockets.
_OF_SENTINELS = {"host", "port", "username", "password", "db"}


# Without a `repr`: the URL and the settings hold passwords.
@dataclass(frozen=True, repr=False)
class Place:
    """What a URL says behind `redis` or `rediss`, and how to connect there."""

    url: str
    settings: dict[str, Any]
    encrypted: bool


def is_cluster(client: Any) -> bool:
    return _name(type(client)) in _CLUSTERS


def of_cluster(client: Any) -> Union[Place, str]:
    """Where a cluster can be asked; a string says what is unclear about it."""
    manager = client.nodes_manager
    if getattr(manager, "address_remap", None) is not None:
        return "it has been given address_remap"
    if getattr(client, "user_on_connect_func", None) is not None:
        return "it has been given redis_connect_func"
    settings = dict(getattr(client, "connection_kwargs", None) or manager.connection_kwargs)
    # Its own, for replicas.
    settings.pop("redis_connect_func", None)
    kind = settings.pop("connection_class", None)
    encrypted = bool(settings.pop("ssl", False)) or (kind is not None and "SSL" in kind.__name__)
    for name in ("response_callbacks", "host", "port"):
        settings.pop(name, None)
    hosts = ",".join(host_port(node.host, node.port) for node in manager.startup_nodes.values())
    return Place(f"+cluster://{hosts}", settings, encrypted)


def of_sentinels(pool: Any, neutral: set[str]) -> Optional[Union[Place, str]]:
    """Where the Sentinels are that know a pool's primary; `None`: it knows its server itself.
    `neutral`: settings that say nothing about that."""
    if _name(type(pool)) not in _SENTINEL_POOLS:
        return None
    manager = pool.sentinel_manager
    if manager.min_other_sentinels or getattr(manager, "_force_master_ip", None):
        return "it does not believe every Sentinel"
    asked = [sentinel.connection_pool.connection_kwargs for sentinel in manager.sentinels]
    odd = sorted({key for kwargs in asked for key, value in kwargs.items() if value} - neutral - _OF_SENTINELS)
    if odd:
        return f"its Sentinels have been given {', '.join(odd)}"
    if any("SSL" in sentinel.connection_pool.connection_class.__name__ for sentinel in manager.sentinels):
        return "its Sentinels have TLS settings of their own"
    logins = {(kwargs.get("username"), kwargs.get("password")) for kwargs in asked}
    if len(logins) != 1:
        return "its Sentinels have several passwords"
    encrypted = "SSL" in pool.connection_class.__name__
    words = dict(zip(("sentinel_username", "sentinel_password"), logins.pop()), sentinel_ssl=encrypted and "false")
    query = urlencode({name: value for name, value in words.items() if value})
    settings = {key: value for key, value in pool.connection_kwargs.items() if key != "connection_pool"}
    hosts = ",".join(host_port(kwargs["host"], kwargs["port"]) for kwargs in asked)
    service, database = quote(str(pool.service_name), safe=""), int(settings.get("db") or 0)
    url = f"+sentinel://{hosts}/{service}/{database}" + (f"?{query}" if query else "")
    return Place(url, settings, encrypted)


def host_port(host: Any, port: Any) -> str:
    """As a URL has it."""
    name = str(host or "localhost")
    return f"{f'[{name}]' if ':' in name else quote(name)}:{int(port or 6379)}"


def _name(cls: type) -> str:
    return f"{cls.__module__}.{cls.__qualname__}"
