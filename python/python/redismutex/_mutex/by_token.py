"""The calls that extend or release a lock by its owner token, as generators of actions."""

from __future__ import annotations

import contextlib
from collections.abc import Generator
from functools import partial
from typing import Any

from .. import _core
from .._calls import RETRY_SECONDS, Write
from .._keys import KeyLike, Name, as_bytes, is_prefixed
from .._runtime.steps import Action
from .._settings import Seconds, seconds
from .._types import ByToken, NewLease
from ..errors import LockLost
from .inner import MutexInner

Steps = Generator[Action, object, None]


def extension(mutex: MutexInner, key: KeyLike, token: str, expiry: Seconds) -> Steps:
    lease = NewLease(checked_value(token, "token"), seconds("expiry", expiry, is_lease=True))
    return _write(mutex, _names(mutex, key, token), lease)


def release(mutex: MutexInner, key: KeyLike, token: str) -> Steps:
    lease = NewLease(checked_value(token, "token"), None)
    return _write(mutex, _names(mutex, key, token), lease)


def _names(mutex: MutexInner, key: KeyLike, token: str) -> list[Name]:
    """The names to try, in order. A guard's key that has been through JSON looks like any other, so
    only the token can tell. A token of the user's cannot, because it may hold several locks."""
    if not is_prefixed(key) and _core.is_generated_token(as_bytes(token)):
        return mutex.adoption_names(key)[::-1]
    return mutex.meant_names(key)


def _write(mutex: MutexInner, names: list[Name], lease: NewLease) -> Steps:
    first, *others = (partial(mutex.call, Write(name, ByToken(lease), RETRY_SECONDS)) for name in names)
    try:
        yield first
    except LockLost:
        for other in others:
            with contextlib.suppress(LockLost):
                yield other
                return
        raise


def checked_value(value: Any, name: str = "value") -> str:
    if not isinstance(value, str) or not value:
        # The message omits the value, which may be the real token as bytes.
        raise TypeError(f"{name} must be the owner token of a held lock: the str in guard.value")
    return value
