"""Follows the transactions of SQLAlchemy's sessions, blocking or asyncio, with the changes that they
have yet to flush. `sqlalchemy_core.py` reports their statements."""

from __future__ import annotations

import sys
import weakref
from functools import wraps
from typing import Any, Callable, Optional

from sqlalchemy import event
from sqlalchemy.engine import Connection
from sqlalchemy.orm import Session, SessionTransaction

from ..._borrowed import sqlalchemy as sqlalchemy_internals
from ..._redis_py import is_mock
from ..._runtime.interrupts import ignoring_errors
from . import logs
from .deferred import Transaction, Wait
from .sqlalchemy_core import session_transactions
from .statements import NO_EFFECT, WRITE, Effect

# `connection` also leads to the driver's own connection, whose statements nothing reports.
_COUNT_AS_WRITES = ("connection", "delete")
# With more changed objects than this, one of them is assumed to need an UPDATE.
_MOST_INSPECTED_OBJECTS = 100
_transactions: weakref.WeakKeyDictionary[SessionTransaction, _Transaction] = weakref.WeakKeyDictionary()


class _Transaction(Transaction):
    """Once a lock waits for it, it listens to its session until the outermost transaction ends."""

    def __init__(self, session: Session, transaction: SessionTransaction) -> None:
        super().__init__("use redismutex.sqlalchemy.transaction_lock, or commit inside the lock")
        self.connections: weakref.WeakSet[Connection] = weakref.WeakSet()
        self._session = weakref.ref(session)
        self._transaction = weakref.ref(transaction)
        self._has_changed_columns = False
        self._is_committing = False
        self._stop_listening: Optional[Callable[[], None]] = None

    def is_open(self) -> bool:
        session = self._session()
        transaction = self._transaction()
        if session is None or transaction is None or session.get_transaction() is not transaction:
            return False
        if transaction.is_active:
            return True
        # After the `prepare` of a two-phase commit, only the connections are still active.
        return session.twophase and any(one.in_transaction() for one in self.connections)

    def has_written(self, since: float) -> bool:
        return super().has_written(since) or self._session_with_changes() is not None

    def has_updated_after_read(self, since: float) -> bool:
        return super().has_updated_after_read(since) or (self.read_at >= since and self._will_update())

    def _session_with_changes(self) -> Optional[Session]:
        session = self._session()
        return session if session is not None and session.identity_map.check_modified() else None

    def _will_update(self) -> bool:
        """An object that has only got a new child needs no UPDATE. `session.dirty` visits every
        changed object, so the answer is kept, or an import would visit them all at each lock."""
        session = self._session_with_changes()
        if session is None:
            return False
        if not self._has_changed_columns:
            changed = session.dirty
            self._has_changed_columns = len(changed) > _MOST_INSPECTED_OBJECTS or any(
                session.is_modified(one, include_collections=False) for one in changed
            )
        return self._has_changed_columns

    def listen_for_end(self) -> None:
        session = self._session()
        transaction = self._transaction()
        if self._stop_listening is not None or session is None or transaction is None:
            return
        # A prepared transaction is past `before_commit`.
        self._is_committing = not transaction.is_active
        # The program's listeners may raise, or wait for the locks.
        self._stop_listening = sqlalchemy_internals.listen_first(
            session,
            before_commit=self._before_commit,
            after_commit=self._after_commit,
            after_transaction_end=self._after_end,
        )

    def _stop(self) -> None:
        stop_listening, self._stop_listening = self._stop_listening, None
        if stop_listening is not None:
            stop_listening()

    def _before_commit(self, session: Session) -> None:
        self._is_committing = not session.in_nested_transaction()

    def _after_commit(self, session: Session) -> None:
        if not session.in_nested_transaction():
            self._stop()
            self.end(is_committed=True, wait=_wait_of(session))

    def _after_end(self, session: Session, transaction: SessionTransaction) -> None:
        if transaction.parent is None:
            self._stop()
            # A COMMIT without an answer may still succeed, so the keys are then left to expire.
            if not self._is_committing:
                self.end(is_committed=False, wait=_wait_of(session))


def _wait_of(session: Session) -> Optional[Wait]:
    """Only the listeners of an `AsyncSession` can await."""
    extension = sys.modules.get("sqlalchemy.ext.asyncio")
    with ignoring_errors():
        if extension is not None and extension.async_session(session) is not None:
            return sqlalchemy_internals.await_function()
    return None


def is_ready() -> bool:
    """A test's mock takes no `self`, and its end would remove the wrapper."""
    return not any(is_mock(getattr(Session, name, None)) for name in _COUNT_AS_WRITES)


def listen() -> None:
    """Begins to note what all sessions do."""
    # SQLAlchemy is supported from 2.0. This method came with 1.4, so an older one has not lost it.
    if not hasattr(Session, "get_transaction") or not sqlalchemy_internals.can_watch():
        return
    for name in _COUNT_AS_WRITES:
        _count_as_write(name)
    sqlalchemy_internals.call_with_connections(_note_connection)
    event.listen(Session, "after_attach", _after_attach)
    event.listen(Session, "after_transaction_create", _after_transaction_create)


def _count_as_write(name: str) -> None:
    method = getattr(Session, name)

    @wraps(method)
    def noting(session: Session, /, *args: Any, **options: Any) -> Any:
        result = method(session, *args, **options)
        _note(session, WRITE)
        return result

    setattr(Session, name, noting)


def _after_attach(session: Session, _: object) -> None:
    _note(session, WRITE)


def _after_transaction_create(session: Session, _: SessionTransaction) -> None:
    """The change of an attribute may begin a transaction without any statement."""
    _note(session, NO_EFFECT)


def _note(session: Session, effect: Effect) -> None:
    if logs.live_logs:
        with ignoring_errors():
            if (transaction := _transaction_of(session)) is not None:
                logs.note(transaction, effect)


def _note_connection(session: Session, connection: Connection) -> None:
    if logs.live_logs:
        with ignoring_errors():
            if (transaction := _transaction_of(session)) is not None:
                transaction.connections.add(connection)
                session_transactions[connection] = transaction


def _transaction_of(session: Session) -> Optional[_Transaction]:
    root = session.get_transaction()
    if root is None:
        return None
    return _transactions.get(root) or _transactions.setdefault(root, _Transaction(session, root))
