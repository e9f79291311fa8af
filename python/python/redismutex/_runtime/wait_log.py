"""Logs the faults of long waits, which raise nothing while they last."""

from __future__ import annotations

import weakref
from typing import Optional, TypeVar

from .. import _core, _log
from .._keys import Name, as_bytes
from .scheduler import Scheduler
from .threads import ProcessLocal

M = TypeVar("M", _core.Mutex, _core.AsyncMutex)

#: A shorter wait reports its fault soon enough, by raising it.
LONG_BLOCK_SECONDS = 10.0
_POLL_SECONDS = 2.0
_REMINDER_SECONDS = 300.0


class WaitLog:
    """The waits of this process. Each change of a container is atomic, so it needs no lock."""

    def __init__(self) -> None:
        # The key and the fault of each waiter that no native connection knows.
        self._faults: weakref.WeakKeyDictionary[object, tuple[bytes, str]] = weakref.WeakKeyDictionary()
        self._connections: set[_core.WaitFaults] = set()
        self._waits: set[int] = set()
        self._warned_at: dict[bytes, float] = {}
        # The keys of `reported` faults. Their waiters may end without a word, which is no recovery.
        self._unrecovered: set[bytes] = set()
        self._scheduler, self._is_polling = Scheduler(), False

    def watching(self, mutex: M) -> M:
        # This also forgets the connections that have ended.
        self.current()
        self._connections.add(mutex.wait_faults())
        return mutex

    def set_fault(self, waiter: object, key: Name, fault: Optional[str]) -> None:
        if fault is not None:
            self._faults[waiter] = as_bytes(key), fault
        elif self._faults:
            self._faults.pop(waiter, None)

    def reported(self, waiter: object, key: bytes, fault: str) -> None:
        """Like `set_fault`, for a waiter that has logged the fault itself."""
        self.set_fault(waiter, key, fault)
        self._warned_at[key] = _log.now()
        self._unrecovered.add(key)

    def recovered(self, waiter: object, key: bytes) -> None:
        """Ends a fault that was `reported`, because the server has answered."""
        self._unrecovered.discard(key)
        self.set_fault(waiter, key, None)

    def current(self) -> dict[bytes, str]:
        """The fault of each key whose wait has one."""
        waiters = filter(None, (reference() for reference in self._faults.keyrefs()))
        found = dict(filter(None, map(self._faults.get, waiters)))
        for connection in self._connections.copy():
            if (faults := connection.all()) is None:
                self._connections.discard(connection)
            found.update(faults or ())
        return found

    def begin(self, call: object) -> None:
        self._waits.add(id(call))
        if not self._is_polling:
            self._scheduler.add(_POLL_SECONDS, self._poll)
            # Set last, because a signal handler may raise in `add`. A second poll is harmless.
            self._is_polling = True

    def end(self, call: object, has_failed: bool) -> None:
        self._waits.discard(id(call))
        if has_failed and self._warned_at:
            # This wait has not recovered.
            for key in self._warned_at.copy().keys() - self.current().keys():
                self._warned_at.pop(key, None)
                self._unrecovered.discard(key)

    def _poll(self) -> Optional[float]:
        faults, now, warned_at = self.current(), _log.now(), self._warned_at.copy()
        due = [key for key in faults if key not in warned_at or now > warned_at[key] + _REMINDER_SECONDS]
        self._warned_at = {key: warned_at[key] for key in faults.keys() & warned_at} | dict.fromkeys(due, now)
        if due:
            _log.logger.warning("waiting for %s fails, and is tried again: %s", _named(due), faults[due[0]])
        ended = warned_at.keys() - faults.keys()
        if over := [*ended - self._unrecovered]:
            _log.logger.warning("waiting for %s works again", _named(over))
        self._unrecovered -= ended
        # Cleared first, so that a wait which begins just now starts a poll of its own.
        self._is_polling = False
        if not (self._waits or faults):
            return None
        self._is_polling = True
        return _POLL_SECONDS


def _named(keys: list[bytes]) -> str:
    names = ", ".join(repr(key.decode(errors="replace")) for key in keys[:3])
    return names if len(keys) <= 3 else f"{names} and {len(keys) - 3} more keys"


wait_log = ProcessLocal(WaitLog)
