"""The asyncio guard of one key, its `Lost` event, and the awaitable `Acquisition`."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Generator
from types import TracebackType
from typing import Any, Optional, TypeVar

from .._holding.guard_inner import GuardInner
from .._keys import Key, is_prefixed, mark_key
from .._settings import OnLost, Seconds, seconds
from .._types import AsyncGrant
from ..errors import LockLost, MutexError
from .aio_block import AsyncBlock
from .base import GUARD_SLOTS, Holding, _BaseLostEvent

T = TypeVar("T")

# `Lost.wait` asks the lease at least this often, because a lock can be lost before its deadline.
_CHECK_SECONDS = 1.0


class Lost(_BaseLostEvent["Guard"]):
    """An event that is set when the lock is lost, before the server can grant the lock to another
    client. A release does not set it.

    You can await the event itself, as in `await guard.lost`.
    """

    __slots__ = ()

    async def wait(self) -> bool:
        """Waits until the lock is lost (`True`) or released (`False`)."""
        guard = self._guard
        while guard is not None and not guard._guard_inner.is_done and not self.is_set():
            grant = guard._guard_inner.grant
            waiter = asyncio.ensure_future(grant.wait_lost())
            guard._waiters.add(waiter)
            try:
                await _wait_by_own_clock(grant, waiter)
                if waiter.done() and not waiter.cancelled():
                    waiter.result()
                    break
            finally:
                guard._waiters.discard(waiter)
                waiter.cancel()
        return self.is_set()

    def __await__(self) -> Generator[Any, None, bool]:
        return self.wait().__await__()


async def _wait_by_own_clock(grant: AsyncGrant, waiter: asyncio.Future[None]) -> None:
    """Waits until `waiter` ends or `grant` is lost. The timer is the event loop's, so the wait ends
    by the deadline even if no thread wakes `waiter`. A timeout is no loss: only the lease knows."""
    while not waiter.done():
        # Read first, so that zero without a loss means a lease that has ended, as in a downgrade.
        valid_for = grant.valid_for()
        if grant.is_lost():
            return
        await asyncio.wait({waiter}, timeout=min(valid_for or _CHECK_SECONDS, _CHECK_SECONDS))


class Guard(Holding, AsyncBlock):
    """A held lock. As an `async with` context manager, it releases the lock on exit.

    Use a guard only in the event loop that acquired it.

    Attributes:
        key: The key in Redis. Without a `prefix`, it is the object that was passed to `acquire`.
    """

    __slots__ = ("__weakref__", "_waiters", *GUARD_SLOTS)

    def __init__(self, key: Key, grant: AsyncGrant, on_lost: OnLost = "raise") -> None:
        self.key: Key = key
        self._guard_inner: GuardInner[AsyncGrant] = GuardInner(key, grant, on_lost)
        self._waiters: set[asyncio.Future[None]] = set()

    @property
    def lost(self) -> Lost:
        """An event that is set when the lock is lost: `await guard.lost`."""
        return Lost(self)

    async def extend(self, expiry: Seconds) -> None:
        """Makes the lease last for `expiry` seconds from now.

        Args:
            expiry: The new length of the lease, in seconds from now. It replaces the time that was
                left, so it can also shorten the lease.

        Raises:
            LockLost: The lock was lost.
            MutexUnlockError: The lock was already released.
        """
        inner = self._guard_inner
        length = seconds("expiry", expiry)
        if inner.is_done:
            inner.raise_released()
        if self._waiters and length < inner.grant.remaining():
            # `Lost.wait` then sets its timer by the earlier deadline.
            self._cancel_waiters()
        try:
            await inner.grant.extend(length)
        except LockLost as error:
            mark_key(error, is_prefixed(self.key))
            if inner.is_done:
                inner.raise_released()
            inner.grant.dismiss_stand_in()
            inner.log_loss(error)
            raise
        self._extended()

    async def downgrade(self) -> None:
        """Turns this write lock into a read lock; see `redismutex.Guard.downgrade`.

        If cancelled, the lock may be lost.
        """
        try:
            with self._downgrading():
                await self._guard_inner.grant.downgrade()
        finally:
            # `Lost.wait` then watches the new lease.
            self._cancel_waiters()
        self._guard_inner.cancel_watch()

    async def release(self) -> None:
        """Releases the lock and hands it to the next waiter.

        If cancelled, the release continues in the background. It waits for an open transaction as
        `redismutex.Guard.release` does.

        Raises `LockLost` if the lock was lost, and `MutexUnlockError` if it was already released.
        """
        inner = self._guard_inner
        try:
            self._end()
            if inner.watch is not None:
                self._defer_release()
            await inner.grant.release()
        except MutexError as error:
            if not inner.excuses(error):
                inner.release_failed(error)
                raise
        except BaseException:
            # A signal handler may have raised before the release began.
            inner.grant.give_back()
            raise

    def leak(self) -> None:
        """Stops renewal and leaves the key locked until the lease ends; see
        `redismutex.Guard.leak`."""
        self._end()
        self._guard_inner.grant.leak()
        self._guard_inner.watch = None

    def _enter(self) -> None:
        super()._enter()
        if (watch := self._guard_inner.watch) is not None:
            watch.follow_this_task()


class Acquisition(Coroutine[Any, Any, T]):
    """The result of `acquire` and the like: a coroutine that also supports `async with`."""

    def __init__(self, acquire: Coroutine[Any, Any, T]) -> None:
        self._acquire = acquire

    def __await__(self) -> Generator[Any, None, T]:
        return self._acquire.__await__()

    def send(self, value: Any) -> Any:
        return self._acquire.send(value)

    def throw(self, *error: Any) -> Any:
        return self._acquire.throw(*error)

    def close(self) -> None:
        self._acquire.close()

    async def __aenter__(self) -> T:
        acquired = await self._acquire
        entered: Any = acquired
        self._acquired = entered
        try:
            await self._acquired.__aenter__()
        except BaseException:
            # No `__aexit__` follows, and the caller never receives the guard.
            self._acquired._give_back()
            raise
        return acquired

    async def __aexit__(
        self,
        kind: Optional[type[BaseException]],
        error: Optional[BaseException],
        trace: Optional[TracebackType],
    ) -> None:
        await self._acquired.__aexit__(kind, error, trace)
