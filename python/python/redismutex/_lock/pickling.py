"""Pickles and deep copies of a `Lock`.

A copy is to the lock what another thread is: with `thread_local`, it has no token. So a lock that
the calling thread holds is refused, because its copy could not release it. Without `thread_local`,
the copy gets the token.

Pickles pass between releases in both directions, and a subclass may have its own `__getstate__` and
`__setstate__`. So `Lock` defines neither, and the state is one that needs only `dict.update`.
"""

from __future__ import annotations

import copy
import copyreg
import threading
from importlib import import_module
from operator import methodcaller
from typing import Any, NoReturn

from . import names

#: The names that pickles have for our attributes, and under which releases up to 2.6 read them.
_RELEASED_NAMES = {
    "_redismutex_mutex": "_mutex",
    "_redismutex_on_pause": "_on_pause",
    "_redismutex_renews": "_renews_in_block",
}
# The modules of the classes that `threading.local` may have been before or after a patch.
_THREAD_LOCALS = ("_thread", "_threading_local", "gevent", "eventlet")
_HELD = (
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
        own = vars(lock)
        value = own.get(_RELEASED_NAMES[self._name], self._default)
        if value is None:
            raise AttributeError("this Lock has no server, because its constructor has not run")
        return own.setdefault(self._name, value)


def with_portable_state(lock: object, reduced: Any) -> Any:
    """Changes the state in `reduced`, a result of `object.__reduce_ex__`."""
    if isinstance(reduced, str) or len(reduced) < 3:
        return reduced
    make, arguments, state, *rest = reduced
    if type(state) is dict:
        state = _State(lock, state)
    elif type(state) is tuple and len(state) == 2 and type(state[0]) is dict:
        # A subclass has `__slots__`.
        state = _State(lock, state[0]), state[1]
    return make, arguments, state, *rest


class _State(dict[str, Any]):
    """The attributes of a lock. `copy.copy` takes them as they are, so its copy shares `local`, as
    in redis-py. Only a pickler and `copy.deepcopy` go on to `__reduce__`."""

    def __init__(self, lock: object, attributes: dict[str, Any]) -> None:
        super().__init__(attributes)
        self._lock = lock

    def __reduce__(self) -> tuple[Any, ...]:
        state = dict(self)
        # It has the token of a block in any thread, which the copy cannot leave.
        state.pop("_redismutex_last_block", None)
        for name, released in _RELEASED_NAMES.items():
            if name in state and not names.is_taken(self._lock, released):
                state[released] = state[name]
        if _is_thread_local(state.get("local")):
            state["local"] = _new_local(state["local"])
        return dict, (state,)


def _is_thread_local(local: object) -> bool:
    """Whether `local` is a `threading.local`, and the program has no rule of its own to pickle it."""
    kind = type(local)
    is_local = kind is threading.local or kind.__module__.partition(".")[0] in _THREAD_LOCALS
    return is_local and kind not in copyreg.dispatch_table


def _new_local(local: object) -> object:
    """Loads as a new `threading.local` with what a subclass has stored in `local`."""
    kept = {name: value for name, value in local.__dict__.items() if name != "grant"}
    if kept.setdefault("token", None) is not None:
        return _HeldLocal(local)
    # The class is looked up where the pickle is loaded, because gevent may have replaced it there.
    module = _Reduced(import_module, ("threading",))
    return _Reduced(methodcaller("local"), (module,), (None, kept))


class _HeldLocal:
    """Stands in for a `local` that has a token in this thread."""

    def __init__(self, local: object) -> None:
        self._local = local

    def __reduce__(self) -> NoReturn:
        raise TypeError(_HELD)

    def __deepcopy__(self, memo: dict[int, Any]) -> object:
        try:
            # eventlet's `local` can be copied, together with its token.
            return copy.deepcopy(self._local, memo)
        except TypeError:
            raise TypeError(_HELD) from None


class _Reduced:
    """Stands in for an object that has no `__reduce__`."""

    def __init__(self, *reduced: object) -> None:
        self._reduced = reduced

    def __reduce__(self) -> tuple[Any, ...]:
        return self._reduced
