"""Tells where the server of a mutex is, whatever its client and transport."""

from __future__ import annotations

import weakref
from typing import Any, Callable, Optional

from .. import _core
from .._keys import Name
from .._runtime.interrupts import ignoring_errors
from .._settings import NO_FAILOVER
from .._settings.server import identity
from .._types import ServerConfig
from . import overrides, profiles, topology
from .address_remap import Address
from .kinds import describe
from .native_config import from_settings
from .pools import pool_of
from .reasons import UnsupportedClient
from .startup_nodes import addresses_of

# The results of `lock_place` by pool, because each acquisition of a reentrant lock asks for one.
_places: weakref.WeakKeyDictionary[Any, object] = weakref.WeakKeyDictionary()


def lock_place(connection: Any, server: Optional[ServerConfig]) -> tuple[object, Optional[Callable[[Name], bytes]]]:
    """A value that is equal for connections with the same locks, on either transport, and the key
    mapping. The client object is the last resort, because Django makes a new one for each call."""
    if server is not None and server["proxy"] is None:
        return _place(server), server["names"]
    profile = profiles.profile(connection)
    client = profile.client
    pool = pool_of(client)
    if profile.reason is not None:
        return (type(client), id(client if overrides.single_connection_reason(client) else pool)), profile.names
    if pool not in _places:
        found = from_settings(client)
        _places[pool] = id(pool) if isinstance(found, UnsupportedClient) else _place(found)
    return _places[pool], profile.names


def wait_place(connection: Any, server: Optional[ServerConfig]) -> object:
    """The address whose faults delay a wait. Unlike `lock_place`, it ignores logins and overrides,
    so it is equal for a client and for the bare one that the client transport makes of it."""
    if server is None or server["proxy"] is not None:
        client = profiles.profile(connection).client
        pool = getattr(client, "connection_pool", None)
        found = from_settings(client) if pool is not None or topology.is_cluster(client) else None
        if not isinstance(found, dict):
            return id(pool or getattr(client, "nodes_manager", client))
        server = found
    return describe([server["url"], *server["others"]])


def known_servers(client: Any) -> _core.KnownServers:
    """A new record of the servers of a client whose locks go through it."""
    addresses: list[Address] = []
    # A wrapper or a pool of the user's may show anything, and then counts as remote.
    with ignoring_errors():
        settings = getattr(pool_of(client), "connection_kwargs", {})
        if isinstance(path := settings.get("path"), (str, bytes)):
            return _core.KnownServers(ascii(path), [])
        addresses = _addresses(client)
    name = ",".join(topology.host_port(*address) for address in addresses)
    return _core.KnownServers(name or "the client's server", [host for host, _ in addresses] or None)


def _addresses(client: Any) -> list[Address]:
    """The hosts and ports in the settings of a client: its server, its Sentinels or its nodes."""
    if topology.is_cluster(client):
        return [*addresses_of(client)]
    pools = [client.connection_pool]
    if (manager := getattr(pools[0], "sentinel_manager", None)) is not None:
        pools = [sentinel.connection_pool for sentinel in manager.sentinels]
    return [(str(it.connection_kwargs["host"]), int(it.connection_kwargs.get("port") or 6379)) for it in pools]


def _place(server: ServerConfig) -> object:
    return identity({**server, "failover": NO_FAILOVER, "socket_timeout": None, "address_remap": None})
