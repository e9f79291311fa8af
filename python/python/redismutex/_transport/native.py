"""The blocking native transport. Mutexes with equal connection settings share a connection."""

from __future__ import annotations

import os
import threading
import weakref
from functools import partial
from typing import Any, Optional

from .. import _core
from .._redis_py import detection, patches
from .._redis_py.tls_fallback import TlsFallback
from .._runtime.shutdown import at_exit
from .._runtime.threads import after_fork_in_child
from .._settings import NO_FAILOVER, refuse_through_client
from .._types import FailoverSettings, NativeSettings, ServerConfig
from .adapters import ProxyTransport, through_client, with_key_mapping
from .client.blocking import ClientTransport, drive

# Reentrant, because a signal handler may acquire a lock while its thread holds this one.
_lock = threading.RLock()
_mutexes: weakref.WeakValueDictionary[Any, Any] = weakref.WeakValueDictionary()
# `_kept` holds each connection for as long as the client's pool lives, so that a program that
# creates a mutex for each call does not reconnect each time.
_kept: weakref.WeakKeyDictionary[Any, Any] = weakref.WeakKeyDictionary()


def mutex_for(server: ServerConfig, owner: Optional[object], settings: NativeSettings) -> Any:
    """The shared transport to `server`; call `configured` on the result. The connection lives while
    it is in use or `owner` is alive. `settings` apply only to a new connection."""
    if server["proxy"] is not None:
        return ProxyTransport(server["proxy"], partial(_for_proxied_client, server["failover"]))
    client = server["fallback"]
    if client is not None and not detection.is_async_client(client):
        native: ServerConfig = {**server, "fallback": None}
        return TlsFallback(
            client,
            lambda settings: mutex_for(native, owner, settings).configured(settings),
            lambda settings: with_key_mapping(ClientTransport(client, settings), server["names"]),
            settings,
            drive,
        )
    return with_key_mapping(_connected(server, owner, settings), server["names"])


def owner_of(client: Any) -> Optional[object]:
    """The object that owns the client's connections: its pool, or a cluster's node manager."""
    return getattr(client, "connection_pool", None) or getattr(client, "nodes_manager", None)


def _for_proxied_client(failover: FailoverSettings, client: Any, settings: NativeSettings) -> Any:
    found = detection.from_client(client, falls_back=failover == NO_FAILOVER)
    if isinstance(found, detection.UnsupportedClient):
        refuse_through_client(failover, found.reason)
        return through_client(ClientTransport, client, settings)
    return mutex_for({**found, "failover": failover}, owner_of(client), settings).configured(settings)


def _connected(server: ServerConfig, owner: Optional[object], settings: NativeSettings) -> Any:
    kind: Any = _core.Mutex
    if patches.gevent_has_sockets():
        from .gevent_hub import HubMutex

        kind = HubMutex
    identity = (os.getpid(), kind, *detection.identity(server))
    with _lock:
        mutex = _mutexes.get(identity)
        if mutex is None:
            mutex = _mutexes[identity] = kind(server, settings["expiry"])
        if owner is not None:
            _kept[owner] = mutex
    return mutex


at_exit(_core.finish_releases)


@after_fork_in_child
def _forget_connections() -> None:
    """A mutex that still uses a connection of the parent gets `_ForkError` and reconnects."""
    global _lock, _mutexes, _kept
    _lock = threading.RLock()
    _mutexes = weakref.WeakValueDictionary()
    _kept = weakref.WeakKeyDictionary()
