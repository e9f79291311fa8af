"""Finds the transactions that have written under a lock, and decides for how long it waits."""

from __future__ import annotations

import sys
from functools import cache
from math import inf
from typing import TYPE_CHECKING, Callable, Optional

from ... import _log
from ..._keys import Key, key_name
from ..._runtime.interrupts import ignoring_errors
from ..._settings import Seconds, seconds
from .deferred import DeferredRelease, Mutex, Transaction, deferred_releases, predecessor
from .django import Connections, follow_connections

if TYPE_CHECKING:
    from .sqlalchemy import SessionLog

#: How long a lock waits for a commit. The time that its holder has waited for it is subtracted,
#: down to the second value, so that a queue of holders with slow commits drains.
_LONGEST_SECONDS = 0.5
_SHORTEST_SECONDS = 0.1


class Watch:
    """Follows the transactions of the thread or task that has just acquired an exclusive lock.
    Callers first look for `django.db` and `sqlalchemy.orm` in `sys.modules`, which is cheaper."""

    __slots__ = ("_asked_at", "_connections", "_held_since", "_mutex", "_sessions", "lease")

    def __init__(self, mutex: Mutex, asked_at: float, is_held: Callable[[], bool]) -> None:
        self._mutex = mutex
        self._asked_at = asked_at
        self._held_since = _log.now()
        #: For `cache_lock`, the lease. The lock waits this long for a commit.
        self.lease: Optional[Seconds] = None
        # Django has no transactions in an event loop.
        has_django = "django.db" in sys.modules and not mutex.is_async
        self._connections: Optional[Connections] = follow_connections(is_held) if has_django else None
        self._sessions: Optional[SessionLog] = _session_follower()() if "sqlalchemy.orm" in sys.modules else None

    def cover(self, alias: str) -> None:
        """Leaves Django's database `alias` to `atomic=`, which holds the lock until its commit."""
        if self._connections is not None:
            self._connections.covered.add(alias)

    def follow_this_task(self) -> None:
        """For a block whose lock another task may have acquired, as `asyncio.wait_for` does."""
        if self._sessions is not None:
            self._sessions.resume()

    def stop(self) -> None:
        self._sessions = None
        connections, self._connections = self._connections, None
        if connections is not None:
            connections.stop()

    def has_seen_nothing(self) -> bool:
        """Whether the caller may drop this object, which is cheaper than `end`."""
        is_unused = self._sessions is None or self._sessions.uses is None
        return is_unused and self._connections is None and not deferred_releases.get()

    def end(self, key: Key, token: str) -> list[Transaction]:
        """Stops, and returns the open transactions that have written under the lock. They include
        those for which it was waiting when its owner took it again."""
        found: list[Transaction] = []
        with ignoring_errors():
            if self._connections is not None:
                found += self._connections.writers(self._held_since)
            if self._sessions is not None:
                found += self._sessions.writers(self._held_since)
            if deferred_releases.get() and (earlier := predecessor(key_name(key), token)) is not None:
                found += [one for one in earlier.transactions if one not in found and one.is_open()]
            # A mock has no lease to shorten, and its test expects the release at once.
            if found and self._mutex.has_mocked_client():
                found = []
        self.stop()
        return found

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
        retake_until = now + longest
        if (earlier := predecessor(name, token)) is not None:
            until = max(until, earlier.until)
            retake_until = earlier.retake_until
        until = min(until, self._end_of_max_hold())
        with ignoring_errors():
            release = DeferredRelease(
                self._mutex, name, token, fence, held_since=self._held_since, until=until, retake_until=retake_until
            )
            release.wait_for(writers)
        return max(until - now, 0.0)

    def cannot_defer(self, writers: list[Transaction], key: Key) -> None:
        """The lock ends now, so the commit of `writers` warns."""
        for transaction in writers:
            transaction.outlasts(key_name(key), self._held_since)

    def _end_of_max_hold(self) -> float:
        max_hold = self._mutex.options.max_hold
        return inf if max_hold is None else self._held_since + seconds("max_hold", max_hold)


@cache
def _session_follower() -> Callable[[], Optional[SessionLog]]:
    """The first call begins to listen to all sessions."""
    with ignoring_errors():
        from . import sqlalchemy

        if sqlalchemy.is_mocked():
            # This lock follows no session, and the next one looks again.
            return _session_follower.cache_clear
        if sqlalchemy.listen():
            return sqlalchemy.follow_sessions
    return lambda: None
