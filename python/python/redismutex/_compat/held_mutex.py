"""The result of `RedisMutex.acquire_lock`, and the lock attributes of a mutex object."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Generic, NoReturn, Optional, TypeVar

from .. import _core
from .._guards.guard import Guard, Lost
from .._keys import Key, quoted, short_repr
from .._settings import Seconds
from ..errors import MutexUnlockError
from .stack import HeldLock

if TYPE_CHECKING:
    from typing_extensions import Self

    from .._guards.kinds import SingleGuard
    from ..mutex import RedisMutex

M = TypeVar("M")
# The attributes that a `HeldMutex` stores itself instead of delegating them to its mutex.
HANDLE_SLOTS = ("_mutex", "_hold", "_unentered")


G = TypeVar("G", bound="SingleGuard")


class CurrentLockMixin(Generic[G]):
    """Exposes the attributes of the current guard, with empty values while no lock is held."""

    __slots__ = ()

    def _current(self) -> Optional[G]:
        """The guard that `key`, `value` and the other attributes refer to."""
        raise NotImplementedError

    @property
    def key(self) -> Optional[Key]:
        """The key of the most recently acquired lock; `None` if no lock is held."""
        guard = self._current()
        return None if guard is None else guard.key

    @property
    def value(self) -> Optional[str]:
        """The owner token stored under the key; `None` if no lock is held. Do not log it: the token
        is enough to release the lock."""
        guard = self._current()
        return None if guard is None else guard.value

    @property
    def fence(self) -> Optional[int]:
        """The fencing token, a number that grows with every grant of the key; see `Guard.fence`."""
        guard = self._current()
        return None if guard is None else guard.fence

    @property
    def owned(self) -> bool:
        """An alias of `is_valid()`."""
        return self.is_valid()

    def is_valid(self) -> bool:
        """Whether the lease is still valid by the local clock; `False` if no lock is held."""
        guard = self._current()
        return guard is not None and guard.is_valid()

    def remaining(self) -> float:
        """Seconds until the lease ends; 0 if no lock is held."""
        guard = self._current()
        return 0.0 if guard is None else guard.remaining()

    def refund(self) -> None:
        """Cancels the `min_hold` of the current lock; see `Guard.refund`."""
        guard = self._current()
        if guard is None:
            raise MutexUnlockError("no lock is held here: call refund() before the release, inside the with block")
        guard.refund()


class HeldMutexBase(CurrentLockMixin[G], Generic[M, G]):
    """One acquisition of a blocking or asyncio mutex. Delegates other attributes to the mutex."""

    __slots__ = ()

    _mutex: M
    _hold: HeldLock[G]

    def __init__(self, mutex: M, hold: HeldLock[G], unentered: _core.UnenteredLock) -> None:
        object.__setattr__(self, "_mutex", mutex)
        object.__setattr__(self, "_hold", hold)
        object.__setattr__(self, "_unentered", unentered)

    def _current(self) -> Optional[G]:
        hold = self._hold
        return None if hold.inner.is_done else hold.guard

    def _take(self) -> G:
        """Removes the lock from its stack and returns the guard, for the caller to release."""
        guard = self._current()
        if guard is None:
            raise MutexUnlockError(f"{quoted(self._hold.guard.key)} was released already", self._hold.guard.key)
        self._hold.forget()
        return guard

    def _give_back(self) -> None:
        self._hold.forget()
        self._hold.inner.give_back()

    def _follow(self, other: HeldMutexBase[M, G]) -> None:
        """Makes this object refer to the lock of `other` if its own is released. In 1.0.0, `m`
        refers to b after `m = mutex.acquire_lock(a)`, `m.release_lock()` and
        `m.acquire_lock(b)`."""
        if self._hold.inner.is_done:
            object.__setattr__(self, "_hold", other._hold)

    def reset(self) -> None:
        """Forgets the lock without releasing it. The key stays locked until the lease ends."""
        if not self._hold.inner.is_done:
            self._take().leak()

    if not TYPE_CHECKING:

        @property
        def __class__(self) -> type:
            """Makes `isinstance` see the mutex, because in 1.0.0 `acquire_lock` returned the
            mutex."""
            return type(self._mutex)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__") or name in HANDLE_SLOTS:
            raise AttributeError(name)
        return getattr(self._mutex, name)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._mutex, name, value)

    def __dir__(self) -> Iterable[str]:
        return sorted({*dir(type(self)), *dir(self._mutex)})

    def __reduce__(self) -> NoReturn:
        self._hold.guard.__reduce__()

    def __repr__(self) -> str:
        guard = self._hold.guard
        inner = self._hold.inner
        state = "released" if inner.is_done else f"fence={guard.fence} remaining={inner.grant.remaining():.3f}"
        return f"<{type(self).__module__}.{type(self).__qualname__} {short_repr(guard.key)} {state}>"


class BlockingLockMixin(CurrentLockMixin[Guard]):
    """Adds `lost`, `extend` and `downgrade` of the current guard to a blocking mutex or `HeldMutex`."""

    __slots__ = ()

    @property
    def lost(self) -> Lost:
        """An event that is set when the lock is lost: `mutex.lost.is_set()`. Never set if no lock
        is held."""
        return Lost(self._current())

    def extend(self, expiry: Seconds) -> Self:
        """Sets the rest of the current lock's lease and returns `self`; see `Guard.extend`.

        Args:
            expiry: The new length of the lease, in seconds from now.
        """
        self._required_guard().extend(expiry)
        return self

    def downgrade(self) -> Self:
        """Turns the write lock into a read lock and returns `self`; see `Guard.downgrade`."""
        self._required_guard().downgrade()
        return self

    def _required_guard(self) -> Guard:
        guard = self._current()
        if guard is None:
            raise MutexUnlockError("this mutex holds no lock in this thread")
        return guard


# Type checkers see a `HeldMutex` as a `RedisMutex`, to which it delegates every attribute.
if TYPE_CHECKING:
    _Mutex = RedisMutex
else:
    _Mutex = BlockingLockMixin


class HeldMutex(_core.Block, HeldMutexBase["RedisMutex", Guard], _Mutex):
    """The result of `RedisMutex.acquire_lock`: the mutex, bound to one held lock.

    It has every attribute of the mutex, but `key`, `value`, `release_lock()` and the like refer to
    this lock. Leaving its `with` block releases this lock, in any thread, greenlet or task and in
    any order."""

    __slots__ = HANDLE_SLOTS

    def acquire_lock(self, mutex_key: Any, **options: Any) -> HeldMutex:
        """Acquires another lock with the same mutex.

        Args:
            mutex_key: The name of the lock.
            **options: The options of `RedisMutex.acquire_lock`.
        """
        held: HeldMutex = self._mutex.acquire_lock(mutex_key, **options)
        self._follow(held)
        return held

    def release_lock(self) -> RedisMutex:
        """Releases this lock and returns the mutex. Raises `LockLost` if the lock was lost, and
        `MutexUnlockError` if it was already released."""
        self._take().release()
        return self._mutex

    release = release_lock
    unlock = release_lock

    def _enter(self) -> None:
        self._hold.enter()

    def _leave(self, error: Optional[BaseException]) -> None:
        self._hold.forget()
        self._hold.guard._leave(error)
