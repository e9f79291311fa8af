"""One lock that is held in an event loop, the news of its loss, and what is awaited to get one."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Generator
from datetime import datetime
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, Optional, TypeVar, cast

from .. import _log
from .._blocks import after_block, enter_block
from .._keys import Key, is_prefixed, mark_key
from .._settings import OnLost, Seconds, seconds
from .._types import AwaitedGrant
from ..errors import LockLost, MutexError
from ..guard import Holding
from ..periods import checked_exit_code, due_since, exit_code_of

if TYPE_CHECKING:
    from typing_extensions import Self

T = TypeVar("T")


class Lost:
    """Set when the lock is lost, before the server can grant it to another. Never set by a
    release."""

    __slots__ = ("_guard",)

    def __init__(self, guard: Optional[Guard]) -> None:
        self._guard = guard

    def is_set(self) -> bool:
        """Whether the lock is lost."""
        return self._guard is not None and self._guard._grant.is_lost()

    async def wait(self) -> bool:
        """Waits for the loss: `True`; or until it is released: `False`."""
        guard = self._guard
        if guard is not None and not guard._done and not self.is_set():
            waiter = asyncio.ensure_future(guard._grant.wait_lost())
            guard._waiters.add(waiter)
            try:
                await asyncio.wait({waiter})
                if not waiter.cancelled():
                    waiter.result()
            finally:
                guard._waiters.discard(waiter)
                waiter.cancel()
        return self.is_set()

    def __await__(self) -> Generator[Any, None, bool]:
        return self.wait().__await__()


class Guard(Holding):
    """A lock that is yours until you release it or lose it. Also a context manager that releases
    it."""

    __slots__ = ("__weakref__", "_done", "_entered", "_grant", "_lease", "_on_lost", "_told", "_waiters", "key")

    def __init__(self, key: Key, grant: AwaitedGrant, on_lost: OnLost = "raise") -> None:
        self.key: Key = key
        self._grant: AwaitedGrant = grant
        self._on_lost = on_lost
        self._done = self._told = self._entered = False
        self._lease = None
        self._waiters: set[asyncio.Future[None]] = set()

    @property
    def lost(self) -> Lost:
        """The event of its loss: `await guard.lost`."""
        return Lost(self)

    async def extend(self, expiry: Seconds) -> None:
        """Makes the lease last for `expiry` seconds from now; this replaces the time that was left.

        Raises `LockLost` if it was no longer ours, `MutexUnlockError` if it was released.
        """
        length = seconds("expiry", expiry)
        if self._done:
            self._refuse()
        try:
            await self._grant.extend(length)
        except LockLost as error:
            mark_key(error, is_prefixed(self.key))
            if self._done:
                self._refuse()
            _log.lost(self)
            raise
        self._extended(length)

    async def release(self) -> None:
        """Gives it back; the next in line has it when this returns. Cancelled, it goes on in the
        background.

        Raises `LockLost` if it was no longer ours, `MutexUnlockError` if it was released before.
        """
        self._end()
        try:
            await self._grant.release()
        except LockLost as error:
            mark_key(error, is_prefixed(self.key))
            _log.lost(self)
            raise

    def leak(self) -> None:
        """Forgets the guard: the lock stays taken until its lease ends, without renewal; see
        `redismutex.Guard.leak`."""
        self._end()
        self._grant.leak()

    def _end(self) -> None:
        self._done = True
        for waiter in self._waiters:
            waiter.cancel()

    async def __aenter__(self) -> Self:
        self._check_block()
        self._entered = True
        enter_block(self)
        return self

    async def __aexit__(
        self,
        kind: Optional[type[BaseException]],
        error: Optional[BaseException],
        trace: Optional[TracebackType],
    ) -> None:
        if asyncio._get_running_loop() is None:
            # The coroutine was thrown away with its loop, and cannot wait any more.
            self._end()
            self._grant.give_back()
        elif not self._done:
            try:
                await self._release_after(error)
            except MutexError as failure:
                after_block(error, failure, self._on_lost)

    async def _release_after(self, error: Optional[BaseException]) -> None:
        await self.release()


class Acquisition(Coroutine[Any, Any, T]):
    """What `acquire` and `acquire_lock` return: a coroutine that can also be entered with `async
    with`."""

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
        self._acquired = cast(Any, acquired)
        await self._acquired.__aenter__()
        return acquired

    async def __aexit__(
        self,
        kind: Optional[type[BaseException]],
        error: Optional[BaseException],
        trace: Optional[TracebackType],
    ) -> None:
        await self._acquired.__aexit__(kind, error, trace)


class Turn(Guard):
    """The run of a period, which is ours, under the lock of its key; see `redismutex.Turn`."""

    __slots__ = ("due",)

    #: Since when the run is due, by the server's clock. The same on all hosts, so it names the run.
    due: datetime

    def __init__(self, key: Key, run: AwaitedGrant, on_lost: OnLost) -> None:
        super().__init__(key, run, on_lost)
        self.due = due_since(run)

    def __bool__(self) -> Literal[True]:
        return True

    async def finish(self, exit_code: int = 0) -> None:
        """Tells the server how the run went and releases the lock; see `redismutex.Turn.finish`."""
        if self._done:
            self._refuse()
        code = checked_exit_code(exit_code)
        try:
            await self._grant.note_end(code)
        finally:
            await self.release()

    async def _release_after(self, error: Optional[BaseException]) -> None:
        await self.finish(exit_code_of(error))
