"""Tells quickly whether a client has changed since it was inspected."""

from __future__ import annotations

import weakref
from typing import Any, Optional

from .._borrowed import redis_py
from . import overrides, topology
from .address_remap import remap_of
from .native_config import NEUTRAL_SETTINGS
from .tls import trusted_roots

# Settings without an effect on a binding. Some refer to the pool or the client.
_IGNORED = NEUTRAL_SETTINGS - {"socket_timeout", "retry", "encoding", "encoding_errors", "parser_class"} | {
    "connection_pool", "redis_connect_func", "valkey_connect_func", "response_callbacks",
}  # fmt: skip
_CALLBACKS = ("credential_provider", "redis_connect_func", "valkey_connect_func")
_UNREADABLE = (AttributeError, OSError, TypeError, ValueError)


class ClientSnapshot:
    """All that `detection.from_client` reads of a client and its pool."""

    def __init__(self, client: Any) -> None:
        self._read_servers = _read_cluster if topology.is_cluster(client) else _read_pool
        settings, _ = self._read_servers(client)
        if topology.is_cluster(client):
            is_encrypted = getattr(topology.from_cluster(client), "encrypted", False)
            self._names = tuple(settings.keys() - _IGNORED)
        else:
            is_encrypted = "SSL" in client.connection_pool.connection_class.__name__
            self._names = (*settings.keys() - _IGNORED, "redis_connect_func", "valkey_connect_func")
        # A hook or a credential provider may refer to the pool, which is the key of this snapshot.
        self._weak_names = [name for name in self._names if _takes_weak_reference(settings.get(name))]
        self._names = tuple(name for name in self._names if name not in self._weak_names)
        self._has_roots = is_encrypted and bool(settings.get("ssl_ca_data") or not settings.get("ssl_ca_certs"))
        self._seen = self._read(client)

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
        return snapshot if snapshot is not None and snapshot._seen is not None else None

    def fits(self, client: Any) -> bool:
        try:
            return self._read(client) == self._seen
        except _UNREADABLE:
            return False

    def _read(self, client: Any) -> object:
        settings, servers = self._read_servers(client)
        values = [*map(settings.get, self._names), *map(weakref.ref, map(settings.get, self._weak_names))]
        return servers and (servers, [*settings], values, self._has_roots and trusted_roots(settings))


def _takes_weak_reference(value: object) -> bool:
    return type(value).__weakrefoffset__ != 0


def _read_pool(client: Any) -> tuple[dict[str, Any], Optional[list[object]]]:
    """The settings of the connections, and all else that counts; `None` after an override."""
    pool = client.connection_pool
    functions = overrides.functions(client, pool)
    if functions is None or overrides.single_connection_reason(client):
        return {}, None
    seen: list[object] = [functions]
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
    return pool.connection_kwargs, seen


def _read_cluster(client: Any) -> tuple[dict[str, Any], Optional[list[object]]]:
    manager = client.nodes_manager
    functions = overrides.cluster_functions(client)
    hook = getattr(client, "user_on_connect_func", None)
    hooks = remap_of(client), hook and weakref.ref(hook)
    settings = getattr(client, "connection_kwargs", None) or manager.connection_kwargs
    return settings, None if functions is None else [functions, hooks, *manager.startup_nodes]
