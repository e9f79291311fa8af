"""Pickles and deep copies of a `Lock`.

A copy is to the lock what another thread is: with `thread_local`, it has no token. So a lock that
the calling thread holds is refused, because its copy could not release it. Without `thread_local`,
the copy gets the token.

A subclass may have its own `__getstate__` and `__setstate__`. So `Lock` defines neither, and the
state is one that needs only `dict.update`.

`copy.copy`, `copy.deepcopy` and `pickle` all call `Lock.__reduce_ex__`, which cannot tell them
apart. They differ in what they do with its result. So the result contains stand-ins, which act only
if the caller goes on to reduce or copy them:

    stand-in         copy.copy       copy.deepcopy               pickle
    _PortableState   used as it is   `_portable_attributes`      `_portable_attributes`
    _FreeLocal       not reached     a new `threading.local`     a new `threading.local`
    _HeldLocal       not reached     refused, but for eventlet   refused

No stand-in is named in a pickle: each reduces to a call of the standard library.
"""

from __future__ import annotations

import copy
import copyreg
import threading
from importlib import import_module
from operator import methodcaller
from typing import Any, NoReturn

#: The names that our attributes have in the pickles of releases up to 2.6.
_RELEASED_NAMES = {
    "_redismutex_mutex": "_mutex",
    "_redismutex_on_pause": "_on_pause",
    "_redismutex_renews": "_renews_in_block",
}
# The modules of the classes that `threading.local` may have been before or after a patch.
_THREAD_LOCAL_MODULES = ("_thread", "_threading_local", "gevent", "eventlet")
_HELD_MESSAGE = (
    "a Lock that this thread holds cannot be pickled or deep-copied, because the copy would not have its token: "
    "release it first, or make it with thread_local=False to pass the token on"
)


class FromReleasedName:
    """Supplies an attribute that a lock lacks because an earlier release has pickled it."""

    def __init__(self, default: object = None) -> None:
        """`default`: the value if that release lacks the attribute too."""
        self._default = default

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, lock: object, owner: type) -> object:
        if lock is None:
            return self
        attributes = vars(lock)
        value = attributes.get(_RELEASED_NAMES[self._name], self._default)
        if value is None:
            raise AttributeError("this Lock has no server, because its constructor has not run")
        return attributes.setdefault(self._name, value)


def with_portable_state(reduced: Any) -> Any:
    """Puts a `_PortableState` into `reduced`, a result of `object.__reduce_ex__`."""
    if isinstance(reduced, str) or len(reduced) < 3:
        # A subclass's `__reduce__` has returned a global's name, or a call without state.
        return reduced
    constructor, arguments, state, *rest = reduced
    if type(state) is dict:
        state = _PortableState(state)
    elif type(state) is tuple and len(state) == 2 and type(state[0]) is dict:
        # A subclass has `__slots__`.
        attributes, slots = state
        state = _PortableState(attributes), slots
    return constructor, arguments, state, *rest


class _PortableState(dict[str, Any]):
    """Stands in for the attributes of a lock. `copy.copy` does not reduce it, so a shallow copy
    shares `local`, as in redis-py."""

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (_portable_attributes(self),)


def _portable_attributes(attributes: dict[str, Any]) -> dict[str, Any]:
    """What a pickle or a deep copy gets of the `attributes` of a lock."""
    portable = dict(attributes)
    # It has the token of a block in any thread, which the copy cannot leave.
    portable.pop("_redismutex_last_block", None)
    local = portable.get("local")
    if _is_thread_local(local):
        is_held = local.__dict__.get("token") is not None
        portable["local"] = _HeldLocal(local) if is_held else _FreeLocal(local)
    return portable


def _is_thread_local(local: object) -> bool:
    """Whether `local` is a `threading.local`, and the program has no rule of its own to pickle it."""
    kind = type(local)
    is_local = kind is threading.local or kind.__module__.partition(".")[0] in _THREAD_LOCAL_MODULES
    return is_local and kind not in copyreg.dispatch_table


class _FreeLocal:
    """Stands in for a `local` that has no token in this thread. It loads as a new `threading.local`
    with what a subclass has stored there."""

    def __init__(self, local: object) -> None:
        self._attributes = dict(local.__dict__)
        self._attributes.pop("grant", None)
        self._attributes["token"] = None

    def __reduce__(self) -> tuple[Any, ...]:
        # The second half of such a pair is meant for slots, and so is restored by `setattr`.
        state = None, self._attributes
        # The class is looked up where the pickle is loaded, because gevent may have replaced it.
        return methodcaller("local"), (_ThreadingModule(),), state


class _ThreadingModule:
    """Loads as the module `threading`, which cannot be pickled itself."""

    def __reduce__(self) -> tuple[Any, ...]:
        return import_module, ("threading",)


class _HeldLocal:
    """Stands in for a `local` that has a token in this thread."""

    def __init__(self, local: object) -> None:
        self._local = local

    def __reduce__(self) -> NoReturn:
        raise TypeError(_HELD_MESSAGE)

    def __deepcopy__(self, memo: dict[int, Any]) -> object:
        try:
            # eventlet's `local` can be copied, together with its token.
            return copy.deepcopy(self._local, memo)
        except TypeError:
            raise TypeError(_HELD_MESSAGE) from None
