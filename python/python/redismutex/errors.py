"""Errors, by what the caller can do about them. Every class here is a `MutexError`."""

from __future__ import annotations

import sys
from functools import cache
from typing import Callable, Optional, Union

__all__ = [
    "BlockTimeExceedError",
    "LockLost",
    "MutexConfigError",
    "MutexError",
    "MutexLockError",
    "MutexUnavailableError",
    "MutexUnlockError",
]

Key = Union[str, bytes, int]


class MutexError(Exception):
    """The base of them all. `key` is the lock's key, where it is about one."""

    key: Optional[Key]

    def __init__(self, message: str = "", key: Optional[Key] = None) -> None:
        super().__init__(message)
        self.key = key

    def __reduce__(self) -> tuple[type[MutexError], tuple[str, Optional[Key]]]:
        # Task queues carry errors from process to process.
        return type(self), (str(self), self.key)


class MutexLockError(MutexError):
    """The lock was not acquired: it is busy and `blocking` is off, or the caller holds it
    already."""


class MutexUnlockError(MutexError):
    """There was nothing to release, or it was no longer ours."""


class LockLost(MutexUnlockError):
    """The lease ended or the lock was taken away: work done under it since then was not
    protected."""


class BlockTimeExceedError(MutexError, TimeoutError):
    """Someone else held the lock for the whole of `block_time`. Try later, or wait for longer."""


class MutexUnavailableError(MutexError, ConnectionError):
    """The server could not be reached or did not execute the request. Says nothing about whether
    the lock is held."""


class MutexConfigError(MutexError, ValueError):
    """Settings, the URL, the key or permissions are invalid: a retry does not help."""


@cache
def _unavailable_as(*also: type[Exception]) -> type[MutexUnavailableError]:
    """The error, for code that catches its client's."""

    def reduce(self: MutexError) -> tuple[Callable[..., MutexError], tuple[str, Optional[Key]]]:
        return _unavailable, (str(self), self.key)

    def init(self: MutexError, message: str, key: Optional[Key]) -> None:
        MutexUnavailableError.__init__(self, message, key)
        # What a client's own errors know beside their text; a built-in base calls no other's
        # `__init__`.
        for one in also:
            one.__init__(self, message)

    names = {
        "__module__": __name__,
        "__doc__": MutexUnavailableError.__doc__,
        "__init__": init,
        "__reduce__": reduce,
        "__repr__": BaseException.__repr__,
    }
    return type("MutexUnavailableError", (MutexUnavailableError, *also), names)


def _unavailable(message: str, key: Optional[Key]) -> MutexUnavailableError:
    """One that is also the `ConnectionError` of the clients that are in use: 1.0.0 let theirs
    through."""
    clients = [sys.modules.get(f"{client}.exceptions") for client in ("redis", "valkey")]
    also = [client.ConnectionError for client in clients if client is not None]
    return _unavailable_as(*also)(message, key)


class _SelfWaitError(MutexLockError, BlockTimeExceedError):
    """The caller holds the lock that it would wait for. Code that catches the timeout of that wait
    catches this too."""


class _Forked(MutexError):
    """A connection was made before a fork and this is the child; never leaves the package."""
