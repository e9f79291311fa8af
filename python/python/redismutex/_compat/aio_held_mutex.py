"""What the `acquire_lock` of the asyncio mutex gives: the mutex, with one lock in hand."""

from __future__ import annotations

from types import TracebackType
from typing import TYPE_CHECKING, Any, Optional

from .._blocks import after_block
from .._mutex.aio_guard import Acquisition, Guard, Lost
from .._settings import Seconds
from ..errors import MutexError, MutexUnlockError
from .held_mutex import OWN, Handle, View

if TYPE_CHECKING:
    from typing_extensions import Self

    from ..aio import RedisMutex


class AwaitedView(View[Guard]):
    """What an asyncio mutex can do with the lock that it is about."""

    __slots__ = ()

    @property
    def lost(self) -> Lost:
        """The event that the lock is lost: `await mutex.lost`. Never set where nothing is held."""
        return Lost(self._current())

    async def extend(self, expiry: Seconds) -> Self:
        """Lets the lock last for `expiry` seconds from now; see `Guard.extend`. Returns this
        object."""
        guard = self._current()
        if guard is None:
            raise MutexUnlockError("this mutex holds no lock in this task")
        await guard.extend(expiry)
        return self


# To type checkers a `HeldMutex` is a `RedisMutex`: `Handle` passes every attribute on to one.
if TYPE_CHECKING:
    _Mutex = RedisMutex
else:
    _Mutex = AwaitedView


class HeldMutex(Handle["RedisMutex", Guard], _Mutex):
    """What `await mutex.acquire_lock(key)` gives: the mutex, with one lock in hand.

    It has everything that the mutex has, and `key`, `value`, `release_lock()` and the others are
    about this one lock. Leaving its `async with` block releases this lock, in whatever task or
    order that happens."""

    __slots__ = ("__weakref__", *OWN)

    def acquire_lock(self, mutex_key: Any, **options: Any) -> Acquisition[HeldMutex]:
        """As `RedisMutex.acquire_lock`."""
        return Acquisition(self._acquire_next(self._mutex.acquire_lock(mutex_key, **options)))

    async def _acquire_next(self, acquisition: Acquisition[HeldMutex]) -> HeldMutex:
        held = await acquisition
        self._follow(held)
        return held

    async def release_lock(self) -> RedisMutex:
        """Releases this lock and returns the mutex; see `redismutex.HeldMutex.release_lock`."""
        await self._take().release()
        mutex: RedisMutex = self._mutex
        return mutex

    release = release_lock
    unlock = release_lock

    async def __aenter__(self) -> Self:
        self._hold.enter()
        return self

    async def __aexit__(
        self,
        kind: Optional[type[BaseException]],
        error: Optional[BaseException],
        trace: Optional[TracebackType],
    ) -> None:
        guard = self._current()
        if guard is not None:
            try:
                await self._take().release()
            except MutexError as failure:
                after_block(error, failure, guard._on_lost)
