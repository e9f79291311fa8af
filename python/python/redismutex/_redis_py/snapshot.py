"""Tells quickly whether a client has changed since it was inspected."""

from __future__ import annotations

import weakref
from typing import Any, Optional

from .. import _core
from .._borrowed import redis_py
from . import overrides, topology
from .address_remap import remap_of
from .native_config import NEUTRAL_SETTINGS
from .tls import trusted_roots

# Settings without an effect on a binding. Some refer to the pool or the client.
_IGNORED = NEUTRAL_SETTINGS - {"socket_timeout", "retry", "encoding", "encoding_errors", "parser_class"} | {
    "connection_pool", "redis_connect_func", "valkey_connect_func", "response_callbacks",
}  # fmt: skip
_HOOKS = ("redis_connect_func", "valkey_connect_func")
_CALLBACKS = ("credential_provider", *_HOOKS)
_UNREADABLE = (AttributeError, OSError, TypeError, ValueError)
#: The settings of a client's connections, the owners of its methods, and all else that counts. The
#: last is `None` if no snapshot can stand for the client.
_Reading = tuple[dict[str, Any], tuple[object, ...], Optional[list[object]]]


class ClientSnapshot:
    """All that `detection.from_client` reads of a client and its pool."""

    def __init__(self, client: Any) -> None:
        is_cluster = topology.is_cluster(client)
        self._read = _read_cluster if is_cluster else _read_pool
        settings, owners, self._rest = self._read(client)
        self._names = [*settings]
        methods = overrides.CLUSTER_METHODS if is_cluster else overrides.METHODS
        watched = [name for name in self._names if name not in _IGNORED or (name in _HOOKS and not is_cluster)]
        # A hook or a credential provider may refer to the pool, which is the key of this snapshot.
        # A witness does not keep those alive.
        self._witness = _core.Witness((settings, *owners), [watched, *methods])
        if is_cluster:
            is_encrypted = getattr(topology.from_cluster(client), "encrypted", False)
        else:
            is_encrypted = "SSL" in client.connection_pool.connection_class.__name__
        self._has_roots = is_encrypted and bool(settings.get("ssl_ca_data") or not settings.get("ssl_ca_certs"))
        self._roots = trusted_roots(settings) if self._has_roots else None

    @classmethod
    def of(cls, client: Any) -> Optional[ClientSnapshot]:
        """`None` for anything but a client of the library without overrides."""
        if type(client) is str:
            return None
        try:
            is_unmodified = overrides.is_unmodified(client) or overrides.is_unmodified_cluster(client)
            snapshot = cls(client) if is_unmodified else None
        except _UNREADABLE:
            return None
        return snapshot if snapshot is not None and snapshot._rest is not None else None

    def fits(self, client: Any) -> bool:
        try:
            settings, owners, rest = self._read(client)
            return (
                rest == self._rest
                and [*settings] == self._names
                and self._witness.holds((settings, *owners))
                and (not self._has_roots or trusted_roots(settings) == self._roots)
            )
        except _UNREADABLE:
            return False


def _read_pool(client: Any) -> _Reading:
    if overrides.single_connection_reason(client):
        return {}, (), None
    pool = client.connection_pool
    seen: list[object] = [type(pool), pool.connection_class]
    if (manager := getattr(pool, "sentinel_manager", None)) is not None:
        seen += (
            pool.is_master,
            pool.service_name,
            manager.min_other_sentinels,
            redis_py.forced_address(manager),
        )
        for sentinel in manager.sentinels:
            settings = {**sentinel.connection_pool.connection_kwargs}
            for name in filter(settings.get, _CALLBACKS):
                settings[name] = weakref.ref(settings[name])
            seen += sentinel.connection_pool.connection_class, settings
    return pool.connection_kwargs, overrides.owners(client, pool), seen


def _read_cluster(client: Any) -> _Reading:
    manager = client.nodes_manager
    hook = getattr(client, "user_on_connect_func", None)
    hooks = remap_of(client), hook and weakref.ref(hook)
    settings = getattr(client, "connection_kwargs", None) or manager.connection_kwargs
    return settings, overrides.cluster_owners(client), [hooks, *manager.startup_nodes]
