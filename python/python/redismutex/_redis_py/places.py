"""Tells whether two mutexes have the same server, whatever their clients and transports."""

from __future__ import annotations

import weakref
from typing import Any, Callable, Optional

from .._keys import Name
from .._settings import NO_FAILOVER
from .._settings.server import identity
from .._types import ServerConfig
from . import overrides, profiles, topology
from .kinds import describe
from .native_config import from_settings
from .pools import pool_of
from .reasons import UnsupportedClient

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


def _place(server: ServerConfig) -> object:
    return identity({**server, "failover": NO_FAILOVER, "socket_timeout": None, "address_remap": None})
