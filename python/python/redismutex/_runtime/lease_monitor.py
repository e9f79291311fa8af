"""Tells the log of renewals that fail, and of the loss that follows, while there is still time to
act.

Knows how often to look at a lease. Must not renew anything.
"""

from __future__ import annotations

import threading
import weakref
from typing import Optional

from .. import _log
from .scheduler import Background
from .threads import OncePerKind

# The leases are looked at several times for each renewal, within these bounds.
SHORTEST_LOOK_SECONDS, LONGEST_LOOK_SECONDS = 0.02, 1.0
LOOKS_FOR_A_LEASE = 12


class Lease:
    """What the log knows of one lease that is renewed."""

    __slots__ = ("_failing", "_guard", "_hold_until", "expiry")

    def __init__(self, guard: _log.Told, max_hold: Optional[float]) -> None:
        self._guard = weakref.ref(guard)
        self._failing = False
        self._hold_until = None if max_hold is None else _log.now() + max_hold
        # It has just begun.
        self.expiry = guard.remaining()

    def look(self) -> bool:
        """Writes what is new. Returns whether more may come."""
        guard = self._guard()
        if guard is None or guard._done:
            return False
        left = guard.remaining()
        if left <= 0:
            # It may have been released because it did not reach its user.
            if guard._grant.is_lost():
                _log.lost(guard)
            return False
        # A renewal is due when a third of the lease is over. The last one before max_hold is
        # followed by none.
        last = self._hold_until is not None and _log.now() + self.expiry > self._hold_until
        failing = left < self.expiry / 2 and not last
        if failing != self._failing:
            self._failing = failing
            _log.renewing(guard, failing, left)
        return True


class Watch:
    """Looks at all leases that are renewed, for as long as there are any.

    On a thread of its own: a log handler may take its time, and those that renew must not wait for
    it."""

    def __init__(self) -> None:
        # A signal handler may acquire a lock while its thread is in here.
        self._lock = threading.RLock()
        self._leases: set[Lease] = set()
        self._background = Background()
        self._looks = False

    def add(self, lease: Lease) -> None:
        with self._lock:
            self._leases.add(lease)
            if not self._looks:
                self._background.add(SHORTEST_LOOK_SECONDS, self._look)
                # Last: an exception of a signal handler may come before.
                self._looks = True

    def _look(self) -> Optional[float]:
        with self._lock:
            leases = list(self._leases)
            self._looks = bool(leases)
        if not leases:
            return None
        over = [lease for lease in leases if not lease.look()]
        with self._lock:
            self._leases.difference_update(over)
        shortest = min(lease.expiry for lease in leases) / LOOKS_FOR_A_LEASE
        return min(max(shortest, SHORTEST_LOOK_SECONDS), LONGEST_LOOK_SECONDS)


_watch = OncePerKind(Watch)


def watch(guard: _log.Told, max_hold: Optional[float]) -> Lease:
    """Has the log told of what happens to the lease of `guard`, which is renewed."""
    lease = Lease(guard, max_hold)
    _watch().add(lease)
    return lease
