"""The beginning and the end of a `Lock`'s `with` block."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Optional

from .. import _log
from .._holding.failed_release import keeping_cancellation
from .._holding.kept_guards import kept_guards
from .._redis_py import errors_of
from . import hooked, hooks
from .hold import LEAKED, Hold
from .protocols import AnyLock
from .state import client_of, inner_mutex, last_hold, local_token

# The lock whose `with` statement is acquiring. Tasks share a lock's `local`, but not their context.
entered: ContextVar[Optional[AnyLock]] = ContextVar("redismutex_entered", default=None)


@contextmanager
def entering(lock: AnyLock) -> Iterator[None]:
    """Tells `acquire`, which a subclass may override, that it is for a `with` block."""
    before = entered.set(lock)
    try:
        yield
    finally:
        entered.reset(before)


def enter_block(lock: AnyLock) -> None:
    hold = lock._redismutex_last_block = last_hold(lock)
    hold.blocks += 1
    if (guard := hold.guard) is not None:
        guard.set_timed(True)
        hold.observe_guard()
        if hold.renewal is not None:
            hold.allow_stand_in(guard)
    elif (kept := kept_guards.get(hold.token)) is not None:
        hold.allow_stand_in(kept[0]._guard_inner.grant)
    elif hold.mode is LEAKED and inner_mutex(lock).binding.server and not hooks.are_untouched(lock):
        # Only in a block: packages such as celery-redbeat replace a script, and their
        # users have no remedy.
        hooked.warn_unrestored(lock, hooks.replaced_scripts(lock))


def hold_of_block(lock: AnyLock) -> Hold:
    """Call this before the release, during which another task may acquire through this object."""
    hold = last_hold(lock)
    if hold.blocks <= 0 and local_token(lock) is None and isinstance(lock._redismutex_last_block, Hold):
        # The block was entered in another thread.
        return lock._redismutex_last_block
    return hold


def failed_exit(lock: AnyLock, failure: Exception, error: Optional[BaseException]) -> None:
    """Handles the `failure` of `release` at the end of a `with` block. As in redis-py, it
    replaces the block's `error`, unless that is to stop the caller."""
    try:
        with keeping_cancellation(error):
            raise failure
    except errors_of(client_of(lock)).LockError:
        if lock.raise_on_release_error:
            raise
        _log.logger.warning("lock %r was no longer held at the end of its block: %s", lock.name, failure)
