"""Tells which of its library's classes a connection pool behaves as."""

from __future__ import annotations

_LIBRARIES = ("redis.", "valkey.")
# Python puts these into classes. A constructor can only choose the settings, which are read later.
_HARMLESS = frozenset(
    {
        "__init__", "__repr__", "__str__", "__module__", "__doc__", "__dict__", "__weakref__", "__slots__",
        "__annotations__", "__annotate_func__", "__annotations_cache__", "__firstlineno__",
        "__static_attributes__", "__abstractmethods__", "_abc_impl", "__parameters__", "__orig_bases__",
    }
)  # fmt: skip


def pool_class(pool: object) -> type:
    """The class of redis-py or valkey-py that `pool` derives from, if its own classes override
    nothing of that. Otherwise the class of `pool`."""
    kind = type(pool)
    base = next((one for one in kind.__mro__ if one.__module__.startswith(_LIBRARIES)), kind)
    added = {name for one in kind.__mro__ if one not in base.__mro__ for name in vars(one)} - _HARMLESS
    return kind if any(_overrides(name, base) for name in added) else base


def _overrides(name: str, base: type) -> bool:
    # The library's constructor assigns these two, so its class lacks them.
    is_setting = name in ("connection_kwargs", "connection_class")
    is_special = name.startswith("__") and name.endswith("__")
    return is_setting or is_special or hasattr(base, name)
