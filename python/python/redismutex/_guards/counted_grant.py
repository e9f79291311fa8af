"""The grants of a lock that its thread or task has acquired several times.

Each acquisition has its own guard and `CountedGrant`. They refer to one `ReentrantLock`, which owns
the transport's grant, and the last of them to end releases it.
"""

from __future__ import annotations

import os
import threading
import weakref
from typing import TYPE_CHECKING, Any, NoReturn, Optional, Union

from .. import _core
from .._holding.guard_inner import GuardInner
from .._keys import Key, quoted
from .._log import lost_error
from .._types import BaseGrant
from ..errors import MutexLockError, MutexUnlockError

if TYPE_CHECKING:
    from .._types import AnyGrant


class ReentrantLock:
    """One lock on the server, and the acquisitions of its thread or task that have not ended."""

    def __init__(self, guard: GuardInner[AnyGrant], client: object) -> None:
        # Keeps the client alive, because its `id` may be part of the lock's identity.
        self.client = client
        self.grant: AnyGrant = guard.grant
        self.is_renewed = guard.is_renewed
        #: False if the first acquisition has limited the lease, which nested ones cannot undo.
        self.may_renew = guard.is_renewed or guard.renews_in_block
        self.is_in_block = False
        self.watch = guard.watch
        self.process = os.getpid()
        # Weak references, so that a dropped guard no longer counts.
        self.acquisitions: dict[weakref.ref[CountedGrant], None] = {}
        # Any thread may release a guard. This is an `RLock` because a signal handler may, too.
        self.mutex = threading.RLock()
        #: Set by `leak`. It leaks the grant when the last acquisition ends or is dropped.
        self.pending_leak: Optional[_core.Finalizer] = None

    def update_grant(self) -> None:
        """Renews the lock for as long as one of its acquisitions asks for that. It is in a block for
        as long as one of them is."""
        renews = is_in_block = False
        for reference in self.acquisitions.copy():
            if (grant := reference()) is not None:
                renews |= grant.renews
                is_in_block |= grant.is_in_block
        if is_in_block != self.is_in_block:
            self.is_in_block = is_in_block
            self.grant.set_in_block(is_in_block)
        if renews != self.is_renewed:
            self.is_renewed = renews
            self.grant.set_renewal(renews)


class CountedGrant:
    """One acquisition of a `ReentrantLock`. Only the last release reaches the server."""

    def __init__(self, lock: ReentrantLock, key: Key) -> None:
        self._lock: Optional[ReentrantLock] = lock
        self.shared: Union[AnyGrant, _EndedGrant] = lock.grant
        self._key = key
        self._is_nested = bool(lock.acquisitions)
        self.renews = lock.is_renewed
        self.is_in_block = False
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

    def begin_release(self) -> None:
        """Does nothing, because other acquisitions may still need the lock."""

    def set_renewal(self, renews: bool) -> None:
        self.renews = renews
        if self._lock is not None:
            self._lock.update_grant()

    def set_in_block(self, is_in_block: bool) -> None:
        self.is_in_block = is_in_block
        if self._lock is not None:
            self._lock.update_grant()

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
            raise lost_error(self._key, self.shared.loss())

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
        if not is_last:
            if not self._is_nested:
                # The nested guards that remain are released when they are dropped.
                lock.grant.set_expires_at_drop(False)
            lock.update_grant()
        elif lock.pending_leak is not None:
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
        self._loss = grant.loss() if self._is_lost else None
        self.value = grant.value
        self.fence = grant.fence

    def is_lost(self) -> bool:
        return self._is_lost

    def loss(self) -> Optional[str]:
        return self._loss

    def lost_within(self, seconds: float) -> bool:
        return self._is_lost

    def is_valid(self) -> bool:
        return False

    def remaining(self) -> float:
        return 0.0

    def give_back(self) -> None:
        """Does nothing, because the lock belongs to the remaining acquisitions."""

    def dismiss_stand_in(self) -> None:
        """Does nothing, because the remaining acquisitions may not know of the loss."""

    def release(self, *_: object) -> NoReturn:
        raise MutexUnlockError(f"{quoted(self._key)} was released already", self._key)

    valid_for = remaining
    downgrade = extend = note_end = release
