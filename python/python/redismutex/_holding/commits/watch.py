"""Finds the transactions that have written under a lock, and decides for how long it waits."""

from __future__ import annotations

import sys
from math import inf
from typing import Optional

from ... import _log
from ..._keys import Key, key_name
from ..._runtime.interrupts import ignoring_errors
from ..._settings import Seconds, seconds
from . import frameworks
from .deferred import DeferredRelease, Mutex, Transaction, deferred_releases, predecessor
from .logs import Log, begin_log, context_logs

#: How long a lock waits for a commit. The time that its holder has waited for it is subtracted,
#: down to the second value, so that a queue of holders with slow commits drains.
_LONGEST_SECONDS = 0.5
_SHORTEST_SECONDS = 0.25
#: The wait after a read that an UPDATE has followed, which the next holder would compute from the
#: old rows too. It is below the default `block_time`, so that a deadlock with a row lock ends
#: first.
_AFTER_UPDATE_SECONDS = 4.0


class Watch:
    """Follows the transactions of the thread or task that has just acquired an exclusive lock.
    Callers first look for `django.db` and `sqlalchemy.engine` in `sys.modules`, which is cheaper."""

    __slots__ = ("_asked_at", "_covered", "_held_since", "_log", "_mutex", "lease")

    def __init__(self, mutex: Mutex, asked_at: float) -> None:
        self._mutex = mutex
        self._asked_at = asked_at
        self._held_since = _log.now()
        #: For `cache_lock`, the lease. The lock waits this long for a commit.
        self.lease: Optional[Seconds] = None
        #: The aliases of Django's databases whose writes do not count.
        self._covered: tuple[str, ...] = ()
        for framework in tuple(frameworks.unheard):
            if framework in sys.modules:
                frameworks.listen_to(framework)
        self._log: Optional[Log] = begin_log()

    def cover(self, alias: str) -> None:
        """Leaves Django's database `alias` to `atomic=`, which holds the lock until its commit."""
        if alias not in self._covered:
            self._covered += (alias,)

    def follow_this_task(self) -> None:
        """For a block whose lock another task may have acquired, as `asyncio.wait_for` does."""
        if self._log is not None:
            self._log.take_over(self._held_since)

    def stop(self) -> None:
        self._log = None

    def has_seen_nothing(self) -> bool:
        """Whether the caller may drop this object, which is cheaper than `end`."""
        log = self._log
        is_unused = log is None or (log.uses is None and log.reference in context_logs.get())
        return is_unused and not deferred_releases.get()

    def end(self, key: Key, token: str) -> list[Transaction]:
        """Stops, and returns the open transactions that have written under the lock. They include
        those for which it was waiting when its owner took it again."""
        found: list[Transaction] = []
        with ignoring_errors():
            used = [] if self._log is None else self._log.used_since(self._held_since)
            for transaction in used:
                if self._must_wait_for(transaction):
                    transaction.listen_for_end()
                    found.append(transaction)
            if deferred_releases.get() and (earlier := predecessor(key_name(key), token)) is not None:
                found += [one for one in earlier.transactions if one not in found and one.is_open()]
                if self._has_used_a_database() and earlier.transactions.isdisjoint(used):
                    # The owner has taken the key again for another transaction, which saw old rows.
                    earlier.outlast()
            # A mock has no lease to shorten, and its test expects the release at once.
            if found and self._mutex.has_mocked_client():
                found = []
        self.stop()
        return found

    def _has_used_a_database(self) -> bool:
        return self._log is not None and self._log.used_at >= self._held_since

    def _must_wait_for(self, transaction: Transaction) -> bool:
        if transaction.django_alias in self._covered:
            return False
        return transaction.is_open() and transaction.has_written(self._held_since)

    def defer(
        self, writers: list[Transaction], key: Key, token: str, fence: Optional[int], remaining: float
    ) -> float:
        """Has the last of `writers` free the key. Returns the seconds for which the caller's release
        must keep it. `remaining` is the rest of its lease."""
        name = key_name(key)
        now = _log.now()
        if self.lease is None:
            longest = _LONGEST_SECONDS
            waited = self._held_since - self._asked_at
            # The lease may be a limit of the user's.
            until = now + min(max(longest - waited, _SHORTEST_SECONDS), remaining)
        else:
            longest = seconds("expiry", self.lease)
            until = now + longest
        first_released_at = now
        retake_until = now + longest
        if (earlier := predecessor(name, token)) is not None:
            first_released_at = earlier.first_released_at
            until = max(until, earlier.until)
            retake_until = earlier.retake_until
        if self.lease is None and self._has_updated_after_read(writers):
            # A transaction that takes the key in a loop gets this time only once.
            end = min(first_released_at + _AFTER_UPDATE_SECONDS, now + remaining)
            until = max(until, end)
            retake_until = max(retake_until, end)
        until = min(until, self._end_of_max_hold())
        with ignoring_errors():
            release = DeferredRelease(
                self._mutex,
                name,
                token,
                fence,
                held_since=self._held_since,
                first_released_at=first_released_at,
                until=until,
                retake_until=retake_until,
            )
            release.wait_for(writers)
        return max(until - now, 0.0)

    def _has_updated_after_read(self, writers: list[Transaction]) -> bool:
        with ignoring_errors():
            return any(one.has_updated_after_read(self._held_since) for one in writers)
        return False

    def cannot_defer(self, writers: list[Transaction], key: Key) -> None:
        """The lock ends now, so the commit of `writers` warns."""
        for transaction in writers:
            transaction.outlasts(key_name(key), self._held_since)

    def _end_of_max_hold(self) -> float:
        max_hold = self._mutex.options.max_hold
        return inf if max_hold is None else self._held_since + seconds("max_hold", max_hold)
