"""Finds a client's connection pool, and tells which of its library's classes that behaves as."""

from __future__ import annotations

from typing import Any, Optional

from .._borrowed import redis_py
from .._origins import members_of
from .library import library_class

# Python puts these into classes. A constructor can only choose the settings, which are read later.
_HARMLESS = frozenset(
    {
        "__init__", "__repr__", "__str__", "__module__", "__doc__", "__dict__", "__weakref__", "__slots__",
        "__annotations__", "__annotate_func__", "__annotations_cache__", "__firstlineno__",
        "__static_attributes__", "__abstractmethods__", "_abc_impl", "__parameters__", "__orig_bases__",
    }
)  # fmt: skip


def pool_of(client: Any) -> Any:
    """What the caches of a client are kept by: its pool, or else the client itself."""
    return getattr(client, "connection_pool", None) or client


def owner_of(client: Any) -> Optional[object]:
    """The object that owns the client's connections: its pool, or a cluster client itself, since
    the node manager of asyncio takes no weak reference."""
    return getattr(client, "connection_pool", None) or (client if hasattr(client, "nodes_manager") else None)


def may_be_open(pool: Any) -> bool:
    """False for an asyncio pool without an open connection, as after its client's `aclose`."""
    connections = redis_py.pooled_connections(pool)
    return connections is None or any(getattr(one, "is_connected", True) for one in connections)


def pool_class(pool: object) -> type:
    """The class of redis-py or valkey-py that `pool` derives from, if its own classes override
    nothing of that. Otherwise the class of `pool`."""
    kind = type(pool)
    base: Optional[type] = library_class(pool)
    if base is None or base is kind:
        return kind
    added = {name for name, _ in members_of(kind, beyond=base)} - _HARMLESS
    return kind if any(_overrides(name, base) for name in added) else base


def _overrides(name: str, base: type) -> bool:
    # The library's constructor assigns these two, so its class lacks them.
    is_setting = name in ("connection_kwargs", "connection_class")
    is_special = name.startswith("__") and name.endswith("__")
    return is_setting or is_special or hasattr(base, name)
