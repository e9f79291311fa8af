"""`reentrant=True`: counts the nested acquisitions of a thread or task, in the client.

Each acquisition has its own guard and `CountedGrant`. They refer to one `ReentrantLock`, which owns
the transport's grant, and the last of them to end releases it.
"""

from __future__ import annotations

import os
import threading
import weakref
from functools import partial
from typing import TYPE_CHECKING, Any, Callable, NoReturn, Optional, TypeVar, Union

from .. import _core
from .._calls import give_back
from .._holding.guard_inner import GuardInner
from .._keys import Key, key_name, quoted
from .._redis_py import proxies
from .._runtime.flow import lock_owner
from .._settings import WHOLE_LOCK
from .._types import BaseGrant, ShareOptions
from ..errors import LockLost, MutexLockError, MutexUnlockError
from .base import Holding
from .guard import Guard

if TYPE_CHECKING:
    from .._mutex.base import BaseMutex
    from .._types import AnyGrant

G = TypeVar("G", bound=Holding)
T = TypeVar("T")

# The reentrant locks of all mutexes, by `_identity`. Decorators and `cache_lock` make their own
# mutexes, so a table in each mutex would miss a lock that an outer function holds.
_locks: dict[object, weakref.ref[ReentrantLock]] = {}


class ReentrantLock:
    """One lock on the server, and the acquisitions of its thread or task that have not ended."""

    def __init__(self, guard: GuardInner[AnyGrant], client: object) -> None:
        # Keeps the client alive, because its `id` may be part of the lock's identity.
        self.client = client
        self.grant: AnyGrant = guard.grant
        self.is_renewed = guard.is_renewed
        self.watch = guard.watch
        self.process = os.getpid()
        # Weak references, so that a dropped guard no longer counts.
        self.acquisitions: dict[weakref.ref[CountedGrant], None] = {}
        # Any thread may release a guard. This is an `RLock` because a signal handler may, too.
        self.mutex = threading.RLock()
        #: Set by `leak`. It leaks the grant when the last acquisition ends or is dropped.
        self.pending_leak: Optional[_core.Finalizer] = None


class CountedGrant:
    """One acquisition of a `ReentrantLock`. Only the last release reaches the server."""

    def __init__(self, lock: ReentrantLock, key: Key) -> None:
        self._lock: Optional[ReentrantLock] = lock
        self.shared: Union[AnyGrant, _EndedGrant] = lock.grant
        self._key = key
        self._is_nested = bool(lock.acquisitions)
        # `dict.pop` is the callback because a Python callback would swallow a signal handler's
        # exception.
        lock.acquisitions[weakref.ref(self, lock.acquisitions.pop)] = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self.shared, name)

    def release(self) -> Any:
        return self.shared.release() if self._end() else self._raise_if_lost()

    def end_if_last(self) -> bool:
        """Ends this acquisition if no other one needs the lock. Returns whether it did, and then the
        caller must release `shared`."""
        lock = self._lock
        if lock is None or lock.process != os.getpid():
            return False
        with lock.mutex:
            is_last = len(lock.acquisitions) == 1 and lock.pending_leak is None
            return is_last and self._end()

    def keep_for(self, min_hold: float) -> None:
        """`min_hold` belongs to the acquisition that took the lock from the server."""
        if self._lock is not None and not self._is_nested:
            self._lock.grant.keep_for(min_hold)

    def set_logs_drop(self, logs: bool) -> None:
        """The block of a nested acquisition does not release the outer one."""
        if self._lock is not None and len(self._lock.acquisitions) == 1:
            self._lock.grant.set_logs_drop(logs)

    def give_back(self) -> None:
        self._end()
        self.shared.give_back()

    def leak(self) -> None:
        """Renewal stops only when the other acquisitions have ended, because they rely on it."""
        lock = self._lock
        if lock is not None and lock.pending_leak is None:
            lock.pending_leak = _core.Finalizer(lock.grant.leak)
        self._end()

    def downgrade(self) -> Any:
        if self._lock is not None and len(self._lock.acquisitions) > 1:
            raise MutexLockError(
                f"{quoted(self._key)} cannot be downgraded while a nested or outer acquisition relies on it: "
                "release those first",
                self._key,
            )
        return self.shared.downgrade()

    def _raise_if_lost(self) -> Any:
        if self.shared.is_lost():
            raise LockLost(f"{quoted(self._key)} is no longer ours", self._key)

    def _end(self) -> bool:
        """Ends this acquisition. Returns whether the caller must pass its call on to `shared`."""
        lock = self._lock
        # In a forked child, `lock.mutex` may be locked forever, and the grant refuses by itself.
        if lock is None or lock.process != os.getpid():
            return True
        with lock.mutex:
            lock.acquisitions.pop(weakref.ref(self), None)
            is_last = not lock.acquisitions
        if is_last and lock.pending_leak is None:
            self._lock = None
            return True
        # Let go of the grant, so that dropping the remaining guards still releases the lock.
        self.shared = _EndedGrant(self._key, lock.grant)
        self._lock = None
        if is_last and lock.pending_leak is not None:
            lock.pending_leak.run()
        return False


class AsyncCountedGrant(CountedGrant):
    """The asyncio counterpart of `CountedGrant`."""

    async def _raise_if_lost(self) -> None:
        super()._raise_if_lost()


class _EndedGrant:
    """The grant of an acquisition that has ended without releasing the lock."""

    def __init__(self, key: Key, grant: BaseGrant) -> None:
        self._key = key
        self._is_lost = grant.is_lost()
        self.value = grant.value
        self.fence = grant.fence

    def is_lost(self) -> bool:
        return self._is_lost

    def lost_within(self, seconds: float) -> bool:
        return self._is_lost

    def is_valid(self) -> bool:
        return False

    def remaining(self) -> float:
        return 0.0

    def give_back(self) -> None:
        """Does nothing, because the lock belongs to the remaining acquisitions."""

    def release(self, *_: object) -> NoReturn:
        raise MutexUnlockError(f"{quoted(self._key)} was released already", self._key)

    valid_for = remaining
    downgrade = extend = note_end = release


def register(mutex: BaseMutex, guard: GuardInner[AnyGrant], owner: object) -> None:
    """Lets `owner`, or else the caller, re-enter the lock that `guard` has just acquired."""
    is_blocking = not mutex._is_async
    identity = _identity(mutex, guard.key, is_blocking, owner)
    lock = ReentrantLock(guard, proxies.unwrap(mutex.redis))
    guard.grant = _count(lock, guard.key, is_blocking)
    _locks[identity] = weakref.ref(lock, partial(_locks.pop, identity))


def reenter(
    mutex: BaseMutex,
    key: Key,
    share: ShareOptions,
    kind: Callable[..., G],
    wrap: Callable[[G], T],
    owner: object = None,
) -> Optional[T]:
    """Returns `wrap` of a new guard of the class `kind` if `owner`, or else the caller, holds `key`
    already; otherwise `None`. Sends nothing to the server."""
    lock = _find(_identity(mutex, key, kind is Guard, owner))
    if lock is None:
        return None
    grant = None
    try:
        with lock.mutex:
            if not lock.acquisitions:
                # Another thread has just released the last guard.
                return None
            _check_nested(key, lock.grant, share)
            grant = _count(lock, key, kind is Guard)
        guard = kind(key, grant, mutex._frozen.on_lost)
        inner = guard._guard_inner
        inner.is_renewed = lock.is_renewed
        inner.watch = lock.watch
        return wrap(guard)
    except BaseException:
        # The traceback would keep the acquisition, or the whole lock, alive.
        give_back(grant)
        del lock
        raise


def _count(lock: ReentrantLock, key: Key, is_blocking: bool) -> CountedGrant:
    return (CountedGrant if is_blocking else AsyncCountedGrant)(lock, key)


def _find(identity: object) -> Optional[ReentrantLock]:
    reference = _locks.get(identity)
    lock = None if reference is None else reference()
    if lock is None or not lock.acquisitions:
        return None
    # A grant that is neither valid nor lost was released by an interrupted acquisition.
    return lock if lock.grant.is_valid() or lock.grant.is_lost() else None


def _identity(mutex: BaseMutex, key: Key, is_blocking: bool, owner: object) -> object:
    """Names a lock and its owner."""
    return os.getpid(), owner or lock_owner(), is_blocking, mutex._lock_id(key_name(key))


def _check_nested(key: Key, grant: BaseGrant, wanted: ShareOptions) -> None:
    """Raises unless the held `grant` covers an acquisition of the share `wanted`."""
    if not grant.is_valid():
        raise LockLost(
            f"{quoted(key)} was lost while this thread or task held it: "
            "leave or release the outer acquisition first",
            key,
        )
    # The owner token tells the share of an adopted or downgraded lock too.
    held = ShareOptions(*(_core.share_of(grant.value) or WHOLE_LOCK))
    if wanted != held and not (held == WHOLE_LOCK and wanted.shared):
        raise MutexLockError(
            f"{quoted(key)} is held by this thread or task as {_describe(held)}, so acquiring it as "
            f"{_describe(wanted)} could wait for itself: release it first, or use the same settings in both "
            "acquisitions",
            key,
        )


def _describe(share: ShareOptions) -> str:
    if share.limit is None:
        return "a read lock" if share.shared else "a write lock"
    return f"{share.permits} of {share.limit} permits"
