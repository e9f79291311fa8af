"""The connections of our own: one for each server and way to reach it, shared by all who mean the
same.

Must not know what a lock is.
"""

from __future__ import annotations

import os
import threading
import weakref
from functools import partial
from typing import Any, Optional

from .. import _core
from .._redis_py import detection
from .._redis_py.tls_fallback import TlsFallback
from .._runtime.shutdown import before_end
from .._settings import UNSET, refuse_through_client
from .._types import Failover, NativeSettings, Server
from .adapters import ByContext, renaming, through_client
from .client.blocking import ClientTransport

# A signal handler may acquire a lock while its thread is in here.
_lock = threading.RLock()
_mutexes: weakref.WeakValueDictionary[Any, _core.Mutex] = weakref.WeakValueDictionary()
# Kept for as long as the user's own connections are: a mutex made for each call must not connect
# for each.
_kept: weakref.WeakKeyDictionary[Any, _core.Mutex] = weakref.WeakKeyDictionary()


def mutex_for(server: Server, owner: Optional[object], settings: NativeSettings) -> Any:
    """The way to `server`, to be `configured`; its connection is kept for as long as `owner`, or as
    it is used. `settings`: those of the first mutex that uses it."""
    if server["proxy"] is not None:
        return ByContext(server["proxy"], partial(_way_to, server["failover"]))
    client = server["fallback"]
    if client is not None and not detection.is_async_client(client):
        native: Server = {**server, "fallback": None}
        return TlsFallback(
            client,
            lambda settings: mutex_for(native, owner, settings).configured(settings),
            lambda settings: renaming(ClientTransport(client, settings), server["names"]),
            settings,
        )
    return renaming(_connected(server, owner, settings), server["names"])


def owner_of(client: Any) -> Optional[object]:
    """What lives as long as a client's own connections."""
    return getattr(client, "connection_pool", None) or getattr(client, "nodes_manager", None)


def _way_to(failover: Failover, client: Any, settings: NativeSettings) -> Any:
    found = detection.of_client(client, falls_back=failover == UNSET)
    if isinstance(found, detection.Unknown):
        refuse_through_client(failover, found.reason)
        return through_client(ClientTransport, client, settings)
    return mutex_for({**found, "failover": failover}, owner_of(client), settings).configured(settings)


def _connected(server: Server, owner: Optional[object], settings: NativeSettings) -> _core.Mutex:
    identity = (os.getpid(), *detection.identity(server))
    with _lock:
        mutex = _mutexes.get(identity)
        if mutex is None:
            mutex = _mutexes[identity] = _core.Mutex(server, settings["expiry"])
        if owner is not None:
            _kept[owner] = mutex
    return mutex


before_end(_core.settle)


def _after_fork_in_child() -> None:
    """Nothing of the parent's is used here; what holds on to it finds out by itself."""
    global _lock, _mutexes, _kept
    _lock = threading.RLock()
    _mutexes = weakref.WeakValueDictionary()
    _kept = weakref.WeakKeyDictionary()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
