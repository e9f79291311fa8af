"""The errors of an acquisition that finds its lock held, by another or by the caller itself."""

from __future__ import annotations

from .._keys import Key, quoted
from ..errors import BlockTimeExceedError, MutexError, MutexLockError, _SelfWaitError
from .blocks import is_held_by_generator


def self_wait_error(key: Key, waits: bool, can_reenter: bool = True) -> MutexLockError:
    """`can_reenter`: whether `reentrant=True` applies to this kind of call."""
    remedy = (
        "use the same client and reentrant=True for both acquisitions"
        if can_reenter
        else "give this call a key of its own, because it never re-enters a lock"
    )
    message = (
        f"{quoted(key)} is held by this thread or task already, which would wait for itself: acquire it once, "
        f"outside of the recursive or nested call, or {remedy}"
    )
    if is_held_by_generator(key):
        message += ". An async generator holds it: close that first, as `contextlib.aclosing` does"
    return _SelfWaitError(message, key) if waits else MutexLockError(message, key)


def refusal(timeout: BlockTimeExceedError, key: Key, waits: bool, is_nested: bool = False) -> MutexError:
    """The error that a caller gets for the transport's `timeout`."""
    if is_nested:
        return self_wait_error(key, waits)
    if waits:
        return timeout
    message = timeout._without_wait or str(timeout)
    return MutexLockError(message, key, timeout.holder, timeout.held_for, timeout.waiting, timeout.free_in)
