"""The time up to which a scheduler's jobs have fired, passed from one leader to the next.

The checkpoint is stored in the owner tokens of two locks that are left to expire, so it works on
every server and transport. The leader overwrites the two alternately, which preserves the previous
value if the leader dies during a write. Standbys read each value before it expires.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any, Optional

from .. import _log
from .._keys import quoted
from .._settings import seconds
from ..errors import MutexLockError
from ..mutex import RedisMutex
from .common import connect


class _TimestampedMutex(RedisMutex):
    """Appends a time to each owner token."""

    _stamp = 0.0

    def generate_unique_id(self) -> str:
        return f"{super().generate_unique_id()}@{self._stamp!r}"


class JobCheckpoint:
    """The checkpoint of the schedulers that compete for `key`."""

    def __init__(self, conn: Any, key: str, settings: Mapping[str, Any]) -> None:
        self._mutex = connect(_TimestampedMutex, conn, {**settings, "renew": False, "max_hold": None})
        self._key = key
        self._slots = {f"{key}:fired:0": 0.0, f"{key}:fired:1": 0.0}
        self._read_at: Optional[float] = None
        #: Seconds for which a value stays on the server.
        self.lifetime = seconds("expiry", self._mutex.expiry)
        #: The checkpoint as a Unix time. Jobs that were due up to this time must not run again.
        self.value = 0.0

    def read(self) -> None:
        """Advances `value` past every fire time that another process may have run."""
        started = _log.now()
        for slot in self._slots:
            holder = self._mutex.holder(slot)
            self._slots[slot] = 0.0 if holder is None else float(holder.value.rpartition("@")[2])
        self.value = max(self.value, *self._slots.values())
        if self._read_at is None:
            may_have_missed = self._mutex.locked(self._key)
        else:
            may_have_missed = _log.now() - self._read_at > self.lifetime
            if may_have_missed:
                _log.logger.warning(
                    "fire times of %r older than %s are dropped: another process may have run them while "
                    "this one had no contact with the server",
                    self._key,
                    _log.rounded(self.lifetime),
                )
        if may_have_missed:
            self.value = max(self.value, time.time() - self.lifetime)
        self._read_at = started

    def keep_current(self) -> None:
        """Marks `value` as up to date. The leader needs no `read`, because only the leader
        writes."""
        self._read_at = _log.now()

    def write(self, value: float) -> None:
        """Stores `value`. The leader calls this before firing any job up to that time."""
        slot = min(self._slots, key=self._slots.__getitem__)
        self._mutex._stamp = value = max(value, self.value)
        self._mutex.release_by_force(slot)
        guard = self._mutex.try_acquire(slot)
        if guard is None:
            raise MutexLockError(f"{quoted(slot)} is held by someone else", slot)
        guard.leak()
        self._slots[slot] = self.value = value
