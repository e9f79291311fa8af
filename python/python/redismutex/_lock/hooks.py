"""The scripts of redis-py's `Lock`, which subclasses and packages read and replace."""

from __future__ import annotations

from functools import cache
from importlib import util
from typing import Any

_SCRIPT_NAMES = {one: (f"lua_{one}", f"LUA_{one.upper()}_SCRIPT") for one in ("release", "extend", "reacquire")}


@cache
def original_lock(module: str) -> Any:
    """The `Lock` of a private copy of `module`, since a program may have replaced it with ours."""
    spec: Any = util.find_spec(module)
    copy = util.module_from_spec(spec)
    spec.loader.exec_module(copy)
    return copy.Lock


class DefaultScript:
    """`LUA_…_SCRIPT` or `lua_…` with the value that redis-py has, made only when it is read."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, lock: Any, owner: type) -> Any:
        if self._name.isupper():
            return getattr(original_lock("redis.lock"), self._name)
        return None if lock is None else _register(lock, self._name)


def replaced_script(lock: Any, action: str) -> str:
    """The name of the attribute that replaces the script for `action`; empty if there is none."""
    for name in _SCRIPT_NAMES[action]:
        # Not `getattr`, which would register the default script, nor the slow `getattr_static`.
        for owner in lock, *type(lock).__mro__:
            if name in owner.__dict__:
                found = owner.__dict__[name]
                if found is not None and type(found) is not DefaultScript:
                    return name
                break
    return ""


def script(lock: Any, action: str) -> Any:
    return getattr(lock, f"lua_{action}") or _register(lock, f"lua_{action}")


def _register(lock: Any, name: str) -> Any:
    return lock.redis.register_script(getattr(lock, f"{name.upper()}_SCRIPT"))
