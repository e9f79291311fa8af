"""What `acquire_lock` returns: the mutex, with one lock in hand.

Knows which lock it is about, for as long as it is held. Must not know how anything is acquired.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Generic, NoReturn, Optional, TypeVar, cast

from .. import _core
from .._keys import Key
from .._settings import Seconds
from ..errors import MutexUnlockError
from ..guard import Guard, Holding, Lost
from .stack import Hold

if TYPE_CHECKING:
    from typing_extensions import Self

    from ..mutex import RedisMutex

M = TypeVar("M")
# What a handle has of its own, in slots of its class.
OWN = ("_mutex", "_hold", "_unentered")


G = TypeVar("G", bound=Holding)


class View(Generic[G]):
    """Reads like a guard while there is a lock, and like nothing at all while there is none."""

    __slots__ = ()

    def _current(self) -> Optional[G]:
        """The lock that this is about."""
        raise NotImplementedError

    @property
    def key(self) -> Optional[Key]:
        """The key that is held; `None` where nothing is. Of several, the one that was acquired
        last."""
        guard = self._current()
        return None if guard is None else guard.key

    @property
    def value(self) -> Optional[str]:
        """The owner token that stands under the key in Redis; `None` where nothing is held. Not for
        logs: with it anybody can release the lock."""
        guard = self._current()
        return None if guard is None else guard.value

    @property
    def fence(self) -> Optional[int]:
        """The fencing token of what is held, a number that grows with every grant of the key; see
        `Guard.fence`."""
        guard = self._current()
        return None if guard is None else guard.fence

    @property
    def owned(self) -> bool:
        """As `is_valid()`."""
        return self.is_valid()

    def is_valid(self) -> bool:
        """Whether the lock is ours now, by the clock; `False` where nothing is held."""
        guard = self._current()
        return guard is not None and guard.is_valid()

    def remaining(self) -> float:
        """Seconds for which the lock is still ours; 0 where nothing is held."""
        guard = self._current()
        return 0.0 if guard is None else guard.remaining()


class Handle(View[G], Generic[M, G]):
    """One acquisition, of a mutex of either kind. What it does not know itself, its mutex does."""

    __slots__ = ()

    _mutex: M
    _hold: Hold[G]

    def __init__(self, mutex: M, hold: Hold[G], unentered: _core.Unentered) -> None:
        for name, value in zip(OWN, (mutex, hold, unentered)):
            object.__setattr__(self, name, value)

    def _current(self) -> Optional[G]:
        guard = self._hold.guard
        return None if guard._done else guard

    def _take(self) -> G:
        """The lock, to be released."""
        guard = self._current()
        if guard is None:
            raise MutexUnlockError(f"{self._hold.guard.key!r} was released already", self._hold.guard.key)
        self._hold.forget()
        return guard

    def _follow(self, other: Any) -> None:
        """`m = mutex.acquire_lock(a)`, `m.release_lock()`, `m.acquire_lock(b)`: it is about b then,
        as in 1.0.0."""
        if self._hold.guard._done:
            object.__setattr__(self, "_hold", other._hold)

    def reset(self) -> None:
        """Forgets the lock without releasing it: it stays taken until its lease ends."""
        if not self._hold.guard._done:
            cast(Any, self._take()).leak()

    if not TYPE_CHECKING:

        @property
        def __class__(self) -> type:
            """For `isinstance`: in 1.0.0, `acquire_lock` returned the mutex itself."""
            return type(self._mutex)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__") or name in OWN:
            raise AttributeError(name)
        return getattr(self._mutex, name)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._mutex, name, value)

    def __dir__(self) -> Iterable[str]:
        return sorted({*dir(type(self)), *dir(self._mutex)})

    def __reduce__(self) -> NoReturn:
        self._hold.guard.__reduce__()
        raise AssertionError("a guard refuses")

    def __repr__(self) -> str:
        guard = self._hold.guard
        state = "released" if guard._done else f"fence={guard.fence} remaining={guard.remaining():.3f}"
        return f"<{type(self).__module__}.{type(self).__qualname__} {guard.key!r} {state}>"


class BlockingView(View[Guard]):
    """What a blocking mutex can do with the lock that it is about."""

    __slots__ = ()

    @property
    def lost(self) -> Lost:
        """The event that the lock is lost: `mutex.lost.is_set()`. Never set where nothing is
        held."""
        return Lost(self._current())

    def extend(self, expiry: Seconds) -> Self:
        """Lets the lock last for `expiry` seconds from now; see `Guard.extend`. Returns this
        object."""
        guard = self._current()
        if guard is None:
            raise MutexUnlockError("this mutex holds no lock in this thread")
        guard.extend(expiry)
        return self


# To type checkers a `HeldMutex` is a `RedisMutex`: `Handle` passes every attribute on to one.
if TYPE_CHECKING:
    _Mutex = RedisMutex
else:
    _Mutex = BlockingView


class HeldMutex(_core.Block, Handle["RedisMutex", Guard], _Mutex):
    """What `RedisMutex.acquire_lock` returns: the mutex, with one lock in hand.

    It has everything that the mutex has, and `key`, `value`, `release_lock()` and the others are
    about this one lock. Leaving its `with` block releases this lock, in whatever thread, greenlet,
    task or order that happens."""

    __slots__ = OWN

    def acquire_lock(self, mutex_key: Any, **options: Any) -> HeldMutex:
        """As `RedisMutex.acquire_lock`."""
        held: HeldMutex = self._mutex.acquire_lock(mutex_key, **options)
        self._follow(held)
        return held

    def release_lock(self) -> RedisMutex:
        """Releases this lock and returns the mutex. `LockLost` if it was no longer ours,
        `MutexUnlockError` if it was released before."""
        self._take().release()
        mutex: RedisMutex = self._mutex
        return mutex

    release = release_lock
    unlock = release_lock

    def _enter(self) -> None:
        self._hold.enter()

    def _leave(self, error: Optional[BaseException]) -> None:
        self._hold.forget()
        self._hold.guard._leave(error)

    def _give_back(self) -> None:
        self._hold.forget()
        self._hold.guard._give_back()
