"""The scripts and methods of redis-py's `Lock`, which subclasses and packages read and replace."""

from __future__ import annotations

from functools import cache
from importlib import util
from operator import attrgetter
from typing import Any, Optional

from .. import _core
from .protocols import AnyLock

_SCRIPT_NAMES = {one: (f"lua_{one}", f"LUA_{one.upper()}_SCRIPT") for one in ("release", "extend", "reacquire")}
_SCRIPTS = tuple(name for names in _SCRIPT_NAMES.values() for name in names)
METHODS = ("do_acquire", "do_release", "do_extend", "do_reacquire")
_HOOKS = frozenset(_SCRIPTS + METHODS)
methods_of = attrgetter(*METHODS)


def are_untouched(lock: AnyLock) -> bool:
    """Whether no script and no `do_…` method was assigned. It spares most locks the slower checks
    of each hook, and is not cached, because a program may patch a class at any time."""
    kind = type(lock)
    return (
        methods_of(kind) == kind._redismutex_own_methods
        and _HOOKS.isdisjoint(lock.__dict__)
        and not _core.is_defined_before(kind, kind._redismutex_script_owner, _SCRIPTS)
    )


@cache
def original_lock(module: str) -> Any:
    """The `Lock` of a private copy of `module`, since a program may have replaced it with ours."""
    spec: Any = util.find_spec(module)
    copy = util.module_from_spec(spec)
    spec.loader.exec_module(copy)
    return copy.Lock


class DefaultScript:
    """`LUA_…_SCRIPT` or `lua_…` with the value that redis-py has, made only when it is read."""

    def __set_name__(self, owner: Any, name: str) -> None:
        self._name = name
        owner._redismutex_script_owner = owner

    def __get__(self, lock: Optional[AnyLock], owner: type) -> Any:
        if self._name.isupper():
            return getattr(original_lock("redis.lock"), self._name)
        return None if lock is None else _register(lock, self._name)


def replaced_script(lock: AnyLock, action: str) -> str:
    """The name of the attribute that replaces the script for `action`; empty if there is none."""
    for name in _SCRIPT_NAMES[action]:
        # Not `getattr`, which would register the default script, nor the slow `getattr_static`.
        for owner in lock, *type(lock).__mro__:
            if name in owner.__dict__:
                found = owner.__dict__[name]
                if found is not None and type(found) is not DefaultScript and not _is_cached(owner, name):
                    return name
                break
    return ""


def _is_cached(owner: object, name: str) -> bool:
    """Whether redis-py's `register_scripts`, under a wrapper from before `patch_redis_py`, has cached
    the default script in a switched class."""
    members = owner.__dict__
    if "_redismutex_origin" not in members or name.isupper():
        return False
    text: str = getattr(original_lock("redis.lock"), f"{name.upper()}_SCRIPT")
    return getattr(members[name], "script", None) == text


def is_overridden(lock: AnyLock, method: str) -> bool:
    # Not `__module__`, which `functools.wraps` copies to a wrapper.
    origin = getattr(getattr(lock, method), "__globals__", {})
    return not origin.get("__name__", "").startswith("redismutex.")


def replaced_scripts(lock: AnyLock) -> list[str]:
    return [name for action in _SCRIPT_NAMES if (name := replaced_script(lock, action))]


def replaced_methods(lock: AnyLock) -> list[str]:
    return [method for method in METHODS if is_overridden(lock, method)]


def has_any(lock: AnyLock) -> bool:
    """Whether a script or a `do_…` method was replaced."""
    return bool(replaced_scripts(lock) or replaced_methods(lock))


def script(lock: AnyLock, action: str) -> Any:
    return getattr(lock, f"lua_{action}") or _register(lock, f"lua_{action}")


def _register(lock: AnyLock, name: str) -> Any:
    client = getattr(lock, lock._redismutex_client_name)
    return client.register_script(getattr(lock, f"{name.upper()}_SCRIPT"))
