"""Follows the writes and the transactions of Django's connections, here `db`.

While a thread holds a lock, each of its connections has one execute wrapper. One for each lock
could exceed the recursion limit.
"""

from __future__ import annotations

import sys
import threading
import weakref
from math import inf
from typing import Any, Callable, Optional

from ... import _core, _log
from ..._borrowed import django as django_internals
from ..._runtime.interrupts import ignoring_errors
from .deferred import Transaction
from .statements import is_write, locks_rows

# A connection's wrapper outlives its locks, because it knows the open transaction.
_wrappers: weakref.WeakKeyDictionary[Any, _Wrapper] = weakref.WeakKeyDictionary()


def atomic_argument(alias: str) -> str:
    """The argument that a message advises for the database `alias`."""
    return "atomic=True" if alias == "default" else f'atomic="{alias}"'


def follow_connections(is_held: Callable[[], bool]) -> Optional[Connections]:
    """Follows this thread's connections while `is_held`, and while the result is alive."""
    with ignoring_errors():
        # Before Django is set up, a look at the connections would load its settings.
        if sys.modules["django.apps"].apps.ready and django_internals.can_watch():
            handler = sys.modules["django.db"].connections
            # A new thread may open its first transaction under the lock. This does not connect.
            return Connections(is_held, {handler["default"], *handler.all(initialized_only=True)})
    return None


class Connections:
    """The connections of the thread that has acquired one lock. Their wrappers refer to it weakly."""

    def __init__(self, is_held: Callable[[], bool], dbs: set[Any]) -> None:
        self.is_held = is_held
        #: The aliases of the databases whose writes do not count.
        self.covered: set[str] = set()
        reference = weakref.ref(self)
        wrappers = self._wrappers = [_wrappers.get(db) or _wrappers.setdefault(db, _Wrapper(db)) for db in dbs]

        def dropped() -> None:
            for wrapper in wrappers:
                wrapper.discard(reference, is_between_queries=False)

        self._finalizer = _core.Finalizer(dropped)
        for wrapper in wrappers:
            wrapper.add(reference)

    def writers(self, since: float) -> list[Transaction]:
        """The open transactions that have written since then."""
        found: list[Transaction] = []
        for wrapper in self._wrappers:
            last = wrapper.transaction
            if last is not None and last.written_at >= since and last.alias not in self.covered and last.is_open():
                found.append(last)
        return found

    def stop(self) -> None:
        for wrapper in self._wrappers:
            wrapper.discard(weakref.ref(self), is_between_queries=wrapper.thread == threading.get_ident())
        self._finalizer.cancel()


class _Transaction(Transaction):
    """A rollback to a savepoint is not followed, so a write that it has undone still counts."""

    def __init__(self, db: Any) -> None:
        super().__init__(
            f"use redismutex.django.cache_lock(key, {atomic_argument(db.alias)}), which adds the cache's prefix "
            "to the key, or take the lock outside the transaction"
        )
        self.alias: str = db.alias
        self.written_at = -inf
        self.locked_rows_at = -inf
        self._db = weakref.ref(db)
        self._has_ended = False

    def is_open(self) -> bool:
        db = self._db()
        return not self._has_ended and db is not None and django_internals.in_transaction(db)

    def has_locked_rows(self, since: float) -> bool:
        return self.locked_rows_at >= since

    def committed(self) -> None:
        self._has_ended = True
        self.end(is_committed=True)

    def dropped(self) -> None:
        self._has_ended = True
        db = self._db()
        # The collector must not wait for the server, and a COMMIT without an answer may still
        # succeed. In both cases the keys expire.
        if db is not None and not django_internals.has_failed_to_end(db):
            self.end(is_committed=False)


class _CommitCallback:
    """Django has no callback for a rollback, but it drops this object then. So nothing but Django's
    list may refer to it."""

    def __init__(self, transaction: _Transaction) -> None:
        self._transaction = transaction
        self._dropped = _core.Finalizer(transaction.dropped)

    def __call__(self) -> None:
        self._dropped.cancel()
        self._transaction.committed()


class _Wrapper:
    """The execute wrapper of one connection."""

    def __init__(self, db: Any) -> None:
        self.thread = threading.get_ident()
        #: The last transaction that has written or locked rows under a lock.
        self.transaction: Optional[_Transaction] = None
        self._db = weakref.ref(db)
        self._followers: dict[weakref.ref[Connections], None] = {}

    def add(self, reference: weakref.ref[Connections]) -> None:
        self._followers[reference] = None
        installed = django_internals.execute_wrappers(self._db())
        if self not in installed:
            # The program's `with` blocks remove the last wrapper, whichever that is.
            installed.insert(0, self)

    def discard(self, reference: Optional[weakref.ref[Connections]], is_between_queries: bool) -> None:
        """Another thread or the collector may call this while Django walks the list of wrappers,
        and a removal would then run one of the program's twice. So that is left to the next query."""
        with ignoring_errors():
            if reference is not None:
                self._followers.pop(reference, None)
            if not self._followers and (db := self._db()) is not None:
                installed = django_internals.execute_wrappers(db)
                if self in installed and (is_between_queries or len(installed) == 1):
                    installed.remove(self)

    def __call__(self, execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: Any) -> Any:
        with ignoring_errors():
            if self._is_needed():
                self._note(context["connection"], sql)
            else:
                self.discard(None, is_between_queries=True)
        return execute(sql, params, many, context)

    def _is_needed(self) -> bool:
        """Whether any lock is still held."""
        while self._followers:
            reference = next(reversed(self._followers))
            follower = reference()
            if follower is not None and follower.is_held():
                return True
            self._followers.pop(reference, None)
        return False

    def _note(self, db: Any, sql: object) -> None:
        if not django_internals.in_transaction(db):
            return
        # A statement that the driver composes has no text yet.
        writes = not isinstance(sql, str) or is_write(sql)
        if (writes or locks_rows(str(sql))) and (transaction := self._open_transaction(db)) is not None:
            if writes:
                transaction.written_at = _log.now()
            else:
                transaction.locked_rows_at = _log.now()

    def _open_transaction(self, db: Any) -> Optional[_Transaction]:
        if self.transaction is not None and self.transaction.is_open():
            return self.transaction
        # A `TestCase` never commits, and a manual commit runs no callback.
        if django_internals.in_test_case(db) or django_internals.is_committed_by_hand(db):
            return None
        transaction = _Transaction(db)
        # The program's callbacks may wait for the locks.
        django_internals.on_outermost_commit_first(db, _CommitCallback(transaction))
        self.transaction = transaction
        return transaction
