"""Follows the statements and the transactions of Django's connections, here `db`."""

from __future__ import annotations

import sys
import weakref
from functools import wraps
from typing import Any, Optional

from ... import _core
from ..._borrowed import django as django_internals
from ..._runtime.interrupts import ignoring_errors
from . import logs
from .deferred import Transaction
from .statements import UNKNOWN, effect_of

# The methods of a cursor that may write without `execute`. Most of them are the driver's.
_COUNT_AS_WRITES = ("callproc", "copy", "copy_expert", "copy_from")
# The last transaction of each connection.
_transactions: weakref.WeakKeyDictionary[Any, _Transaction] = weakref.WeakKeyDictionary()


def atomic_argument(alias: str) -> str:
    """The argument that a message advises for the database `alias`."""
    return "atomic=True" if alias == "default" else f'atomic="{alias}"'


class _Transaction(Transaction):
    """A rollback to a savepoint is not followed, so a write that it has undone still counts. Until
    `listen_for_end`, it also stands for the connection's later transactions."""

    def __init__(self, db: Any) -> None:
        super().__init__(
            f"use redismutex.django.cache_lock(key, {atomic_argument(db.alias)}), which adds the cache's prefix "
            "to the key, or take the lock outside the transaction"
        )
        self.django_alias = db.alias
        self._db = weakref.ref(db)
        self._is_listening = False
        self._has_ended = False

    def is_open(self) -> bool:
        db = self._db()
        return not self._has_ended and db is not None and _is_in_real_transaction(db)

    def listen_for_end(self) -> None:
        if not self._is_listening:
            # The program's callbacks may wait for the locks.
            django_internals.on_outermost_commit_first(self._db(), _CommitCallback(self))
            self._is_listening = True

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


def is_ready() -> bool:
    # Before Django is set up, a look at the connections would load its settings.
    if not sys.modules["django.apps"].apps.ready:
        return False
    return django_internals.cursor_class() is not None and django_internals.can_watch()


def listen() -> None:
    """Begins to note the statements of all connections.

    An execute wrapper would reach only the connections of the thread that acquires the lock. The
    guard may go to another thread, and an event loop's queries always run in one."""
    cursor_class = django_internals.cursor_class()
    django_internals.call_before_statements(cursor_class, _note)
    # With `DEBUG`, PostgreSQL's cursors have a subclass, which calls the driver itself.
    debug_class = getattr(sys.modules.get("django.db.backends.postgresql.base"), "CursorDebugWrapper", None)
    for name in _COUNT_AS_WRITES:
        if hasattr(cursor_class, name):
            _count_as_write(cursor_class, name)
        else:
            setattr(cursor_class, name, _DriversMethod(name))
        if debug_class is not None and name in vars(debug_class):
            _count_as_write(debug_class, name)


def _count_as_write(cursor_class: Any, name: str) -> None:
    method = getattr(cursor_class, name)

    @wraps(method)
    def noting(cursor: Any, /, *args: Any, **options: Any) -> Any:
        _note(cursor.db, None)
        return method(cursor, *args, **options)

    setattr(cursor_class, name, noting)


class _DriversMethod:
    """Forwards to the driver's cursor, as Django's `__getattr__` does. So a method that the driver
    lacks stays missing."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, cursor: Any, _: object = None) -> Any:
        method = getattr(cursor.cursor, self._name)
        _note(cursor.db, None)
        return method


def _note(db: Any, sql: object) -> None:
    if not logs.live_logs:
        return
    with ignoring_errors():
        if (transaction := _transaction_of(db)) is None:
            return
        # A statement that the driver composes has no text yet.
        effect = effect_of(sql) if isinstance(sql, str) else UNKNOWN
        # Code that holds no lock gets no callback.
        if (effect.writes or effect.locks_rows) and logs.is_under_lock():
            transaction.listen_for_end()
        logs.note(transaction, effect)


def _transaction_of(db: Any) -> Optional[_Transaction]:
    if not _is_in_real_transaction(db):
        return None
    transaction = _transactions.get(db)
    if transaction is None or not transaction.is_open():
        transaction = _transactions[db] = _Transaction(db)
    return transaction


def _is_in_real_transaction(db: Any) -> bool:
    """A `TestCase` never commits, and a manual commit runs no callback."""
    if not django_internals.in_transaction(db):
        return False
    return not django_internals.in_test_case(db) and not django_internals.is_committed_by_hand(db)
