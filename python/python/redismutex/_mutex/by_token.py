"""The calls that extend or release a lock by its owner token."""

from __future__ import annotations

from .._calls import RETRY_SECONDS, Write
from .._keys import KeyLike
from .._settings import Seconds, seconds
from .._types import ByToken, NewLease
from .base import BaseMutex, checked_value


def extension(mutex: BaseMutex, key: KeyLike, token: str, expiry: Seconds) -> Write:
    lease = NewLease(checked_value(token, "token"), seconds("expiry", expiry, is_lease=True))
    return Write(mutex._prefixed_name(key), ByToken(lease), RETRY_SECONDS)


def release(mutex: BaseMutex, key: KeyLike, token: str) -> Write:
    return Write(mutex._prefixed_name(key), ByToken(NewLease(checked_value(token, "token"), None)), RETRY_SECONDS)
