"""One lock that is held, and the news of its loss."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from typing import Any, NoReturn, Optional

from . import _core, _log
from ._blocks import after_block, enter_block
from ._keys import Key, is_prefixed, mark_key
from ._runtime.lease_monitor import Lease
from ._settings import OnLost, Seconds, seconds
from ._types import Grant, HolderParts, LeaseView
from .errors import LockLost, MutexError, MutexLockError, MutexUnlockError

# How long a wait for a loss goes without looking whether the lock was released in the meantime.
_POLL_SECONDS = 0.05


@dataclass(frozen=True)
class Holder:
    """Who holds a lock. Already out of date when you read it: for people and logs, not for
    decisions."""

    #: The owner token. With it anybody can release the lock: not for logs, hence not printed.
    value: str = field(repr=False)
    #: Seconds until the lease ends; `None` where the key has no expiry.
    remaining: Optional[float]
    #: The fencing token; `None` if the holder uses another library, as are the next two.
    fence: Optional[int]
    #: The `label` of the holder's mutex.
    label: Optional[str]
    #: When it was acquired, by the server's clock.
    since: Optional[datetime]

    @classmethod
    def _of(cls, parts: Optional[HolderParts]) -> Optional[Holder]:
        if parts is None:
            return None
        value, remaining, fence, label, since = parts
        at = None if since is None else datetime.fromtimestamp(since, timezone.utc)
        return cls(value, remaining, fence, label, at)


class Holding:
    """What a guard of either kind says of its lock."""

    # Those of its classes: `_core.Block` leaves no room for more than one base that has any.
    __slots__ = ()

    #: The key in Redis, as it was given to `acquire` where there is no prefix.
    key: Key
    _grant: LeaseView
    # Released, leaked or given back.
    _done: bool
    # Whether its loss was told.
    _told: bool
    # Whether a `with` block protects itself by it.
    _entered: bool
    _on_lost: OnLost
    # What the log knows of its renewal.
    _lease: Optional[Lease]

    @property
    def value(self) -> str:
        """The owner token that stands under the key. Proves ownership: not for logs."""
        return self._grant.value

    @property
    def fence(self) -> Optional[int]:
        """The fencing token: a number that grows with every grant of the key. Hand it to the store
        that the lock protects, and let it refuse lower ones. `None` where the server may not run
        scripts."""
        return self._grant.fence

    def remaining(self) -> float:
        """Seconds for which it is still ours; 0 once the lease has ended."""
        return self._grant.remaining()

    def is_valid(self) -> bool:
        """Whether it is ours now, by the clock. `False` in a forked child."""
        return self._grant.is_valid()

    def _extended(self, expiry: float) -> None:
        if self._done:
            # By a signal handler, another thread or another task.
            self._refuse()
        if self._lease is not None:
            self._lease.expiry = expiry

    def _check_block(self) -> None:
        """Refuses a `with` block whose body would run without the lock."""
        if self._done:
            self._refuse()
        if self._entered:
            # The inner block would release the lock of the outer one.
            raise MutexLockError(f"{self.key!r} protects another block already: acquire it again", self.key)
        if self._on_lost == "raise" and not self.is_valid():
            # By the clock, or in a forked child, whose parent has it.
            _log.lost(self)
            raise LockLost(f"{self.key!r} was lost before the block began", self.key)

    def _refuse(self) -> NoReturn:
        if self._told:
            raise LockLost(f"{self.key!r} is no longer ours", self.key)
        raise MutexUnlockError(f"{self.key!r} was released already", self.key)

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "a lock that is held cannot be copied or pickled: give away its key and value, call leak(), and let "
            "the other side call adopt(key, value)"
        )

    def __repr__(self) -> str:
        name = f"{type(self).__module__}.{type(self).__qualname__}"
        return f"<{name} {self.key!r} fence={self.fence} remaining={self.remaining():.3f}>"


class Lost:
    """Set when the lock is lost, before the server can grant it to another. Never set by a
    release."""

    __slots__ = ("_guard",)

    def __init__(self, guard: Optional[Guard]) -> None:
        self._guard = guard

    def is_set(self) -> bool:
        """Whether the lock is lost."""
        return self._guard is not None and self._guard._grant.is_lost()

    def wait(self, timeout: Optional[Seconds] = None) -> bool:
        """Waits for the loss and returns whether it came.

        `timeout`: longest time to wait, in seconds; `None`: no limit. Returns `False` after that,
        and as soon as the lock is released."""
        guard = self._guard
        if guard is None:
            return False
        if isinstance(timeout, timedelta):
            timeout = timeout.total_seconds()
        until = None if timeout is None else _log.now() + float(timeout)
        while not guard._done:
            left = _POLL_SECONDS if until is None else min(until - _log.now(), _POLL_SECONDS)
            if guard._grant.lost_within(max(left, 0.0)):
                return True
            if left <= 0:
                return False
        return guard._grant.is_lost()


class Guard(_core.Block, Holding):
    """A lock that is yours until you release it or lose it. Also a context manager that releases
    it.

    Any thread may use it. Thrown away unreleased, it is given back in the background.
    """

    __slots__ = ("_done", "_entered", "_grant", "_lease", "_on_lost", "_told", "key")

    def __init__(self, key: Key, grant: Grant, on_lost: OnLost = "raise") -> None:
        self.key: Key = key
        self._grant: Grant = grant
        self._on_lost = on_lost
        self._done = self._told = self._entered = False
        self._lease = None

    @property
    def lost(self) -> Lost:
        """The event of its loss: `guard.lost.is_set()`, `guard.lost.wait(seconds)`."""
        return Lost(self)

    def extend(self, expiry: Seconds) -> None:
        """Makes the lease last for `expiry` seconds from now; this replaces the time that was left.

        Raises `LockLost` if it was no longer ours, `MutexUnlockError` if it was released.
        """
        length = seconds("expiry", expiry)
        if self._done:
            self._refuse()
        try:
            self._grant.extend(length)
        except LockLost as error:
            mark_key(error, is_prefixed(self.key))
            if self._done:
                self._refuse()
            _log.lost(self)
            raise
        self._extended(length)

    def release(self) -> None:
        """Releases the lock; the next waiter has it when this returns.

        Raises `LockLost` if it was no longer ours, `MutexUnlockError` if it was released before.
        """
        self._done = True
        try:
            self._grant.release()
        except LockLost as error:
            mark_key(error, is_prefixed(self.key))
            _log.lost(self)
            raise

    def leak(self) -> None:
        """Forgets the guard: the lock stays taken until its lease ends, without renewal. For a lock
        that outlives this process, or that another process takes over by `mutex.adopt(guard.key,
        guard.value)`."""
        self._done = True
        self._grant.leak()

    def _enter(self) -> None:
        self._check_block()
        self._entered = True
        enter_block(self)

    def _leave(self, error: Optional[BaseException]) -> None:
        """The end of a block, which may have raised `error`."""
        if not self._done:
            try:
                self._release_after(error)
            except MutexError as failure:
                after_block(error, failure, self._on_lost)

    def _release_after(self, error: Optional[BaseException]) -> None:
        self.release()

    def _give_back(self) -> None:
        """In the background, as if it was thrown away."""
        self._done = True
        self._grant.give_back()


def give_back(found: Any) -> None:
    """In the background, where it is a grant, and not `None` or the run that had the turn."""
    if found is not None and not isinstance(found, tuple):
        found.give_back()
