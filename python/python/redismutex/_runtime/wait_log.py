"""Logs the faults of long waits, which raise nothing while they last."""

from __future__ import annotations

import weakref
from collections.abc import Iterable
from enum import Enum, auto
from math import inf
from typing import Optional, TypeVar

from .. import _core, _log
from .._keys import quoted
from .scheduler import Scheduler
from .threads import ProcessLocal

M = TypeVar("M", _core.Mutex, _core.AsyncMutex)
#: The result of `wait_place`, and a key in Redis.
LockId = tuple[object, bytes]

#: A shorter wait reports its fault soon enough, by raising it.
LONG_BLOCK_SECONDS = 10.0
_POLL_SECONDS = 2.0
#: A wait that fails ends its fault a moment before it tells `WaitLog.failed`.
_GRACE_SECONDS = 0.5
_REMINDER_SECONDS = 300.0


class _Delay(Enum):
    """What is known of the fault that delays a lock."""

    #: A poll has found it, and so logs it.
    POLLED = auto()
    #: Its waiter has logged it. That waiter may end without a word, which is no recovery.
    REPORTED = auto()
    #: Its waiter has logged it, and has since had an answer from the server.
    RECOVERED = auto()


class _Outages:
    """What a `WaitLog` has logged."""

    def __init__(self) -> None:
        #: When the outage of each server was last logged.
        self.warned_at: dict[object, float] = {}
        self.delayed: dict[LockId, _Delay] = {}
        #: The polled locks whose fault was gone at the last poll, and whose wait may yet fail.
        self.undecided: set[LockId] = set()


class WaitLog:
    """The waits of this process. Each change of a container is atomic, so it needs no lock."""

    def __init__(self) -> None:
        # The lock and the fault of each waiter that no native connection knows.
        self._faults: weakref.WeakKeyDictionary[object, tuple[LockId, str]] = weakref.WeakKeyDictionary()
        self._connections: dict[_core.WaitFaults, object] = {}
        self._waits: set[int] = set()
        self._scheduler = Scheduler()
        self._is_polling = False

    @property
    def _outages(self) -> _Outages:
        outages: _Outages = _log.state.wait_outages.setdefault(self, _Outages())
        return outages

    def watching(self, mutex: M, place: object) -> M:
        # This also forgets the connections that have ended.
        self.current()
        self._connections[mutex.wait_faults()] = place
        return mutex

    def set_fault(self, waiter: object, lock: LockId, fault: str) -> None:
        self._faults[waiter] = lock, fault

    def clear_fault(self, waiter: object) -> None:
        if self._faults:
            self._faults.pop(waiter, None)

    def reported(self, waiter: object, lock: LockId, fault: str) -> None:
        """Like `set_fault`, for a waiter that has logged the fault itself."""
        # Noted first, so that a poll which finds the fault does not log it too.
        self._outages.delayed[lock] = _Delay.REPORTED
        self.set_fault(waiter, lock, fault)

    def recovered(self, waiter: object, lock: LockId) -> None:
        """Ends a fault that was `reported`, because the server has answered."""
        if self._outages.delayed.get(lock) is _Delay.REPORTED:
            self._outages.delayed[lock] = _Delay.RECOVERED
        self.clear_fault(waiter)

    def current(self) -> dict[LockId, str]:
        """The fault of each lock whose wait has one."""
        waiters = filter(None, (reference() for reference in self._faults.keyrefs()))
        found = dict(filter(None, map(self._faults.get, waiters)))
        for connection, place in self._connections.copy().items():
            if (faults := connection.all()) is None:
                self._connections.pop(connection, None)
            found.update(((place, key), fault) for key, fault in faults or ())
        return found

    def begin(self, call: object) -> None:
        self._waits.add(id(call))
        if not self._is_polling:
            self._scheduler.add(_POLL_SECONDS, self._poll)
            # Set last, because a signal handler may raise in `add`. A second poll is harmless.
            self._is_polling = True

    def end(self, call: object) -> None:
        self._waits.discard(id(call))

    def failed(self, locks: Iterable[LockId]) -> None:
        """Notes that a wait for `locks` has ended without them, so the end of its fault is no
        recovery. Any wait counts, because a poll logs the faults of short ones too."""
        if delayed := self._outages.delayed:
            for lock in set(locks) - self.current().keys():
                delayed.pop(lock, None)

    def _poll(self) -> Optional[float]:
        faults = self.current()
        self._log_changes(faults)
        # Cleared first, so that a wait which begins just now starts a poll of its own.
        self._is_polling = False
        if not (self._waits or faults or self._outages.undecided):
            return None
        self._is_polling = True
        return _GRACE_SECONDS if self._outages.undecided else _POLL_SECONDS

    def _take_recovered(self, faults: dict[LockId, str]) -> list[LockId]:
        """Forgets the locks whose fault has ended, and returns those whose server has answered."""
        outages = self._outages
        gone = {lock: delay for lock, delay in outages.delayed.copy().items() if lock not in faults}
        outages.undecided = {lock for lock, delay in gone.items() if delay is _Delay.POLLED} - outages.undecided
        ended = {lock: outages.delayed.pop(lock, None) for lock in gone.keys() - outages.undecided}
        return [lock for lock, delay in ended.items() if delay in (_Delay.POLLED, _Delay.RECOVERED)]

    def _note_polled(self, faults: dict[LockId, str]) -> list[LockId]:
        """Notes the new `faults`, and returns the locks whose fault no waiter has logged."""
        delayed = self._outages.delayed
        if new := faults.keys() - delayed.copy().keys():
            for lock in new:
                delayed.setdefault(lock, _Delay.POLLED)
            # A wait that has failed since `faults` was read has found no note to remove.
            self.failed(lock for lock in new if delayed.get(lock) is _Delay.POLLED)
        return [lock for lock in faults if delayed.get(lock) is _Delay.POLLED]

    def _log_changes(self, faults: dict[LockId, str]) -> None:
        """Logs the start and the end of each server's outage, however many waits come and go."""
        now = _log.now()
        warned_at = self._outages.warned_at
        recovered = self._take_recovered(faults)
        polled = self._note_polled(faults)
        places = {place for place, _ in faults}
        for place in places:
            locks = [lock for lock in polled if lock[0] == place]
            if locks and now > warned_at.get(place, -inf) + _REMINDER_SECONDS:
                warned_at[place] = now
                _log.logger.warning("still waiting for %s, and retrying: %s", _named(locks), faults[locks[0]])
        undecided = {place for place, _ in self._outages.undecided}
        for place in {*warned_at, *(place for place, _ in recovered)} - places - undecided:
            warned_at.pop(place, None)
            if locks := [lock for lock in recovered if lock[0] == place]:
                server = f" on {place}" if isinstance(place, str) else ""
                _log.logger.warning(
                    "locks are available again%s, after an outage that delayed %s", server, _named(locks)
                )


def _named(locks: list[LockId]) -> str:
    names = ", ".join(quoted(key) for _, key in locks[:3])
    if len(locks) == 1:
        return f"lock {names}"
    return f"{len(locks)} locks ({names}{', …' if len(locks) > 3 else ''})"


wait_log = ProcessLocal(WaitLog)
