"""Follows the writes and the transactions of SQLAlchemy's sessions, blocking or asyncio.

A session belongs to no thread, so a lock follows those that are used in its context. That includes
the tasks and the `to_thread` calls that begin under it.
"""

from __future__ import annotations

import sys
import weakref
from contextvars import ContextVar
from functools import wraps
from math import inf
from typing import Any, Callable, Optional

from sqlalchemy import event
from sqlalchemy.orm import Session, SessionTransaction
from sqlalchemy.sql.expression import TextClause

from ... import _log
from ..._borrowed import sqlalchemy as sqlalchemy_internals
from ..._redis_py import is_mock
from ..._runtime.flow import ControlFlow
from ..._runtime.interrupts import ignoring_errors
from .deferred import Transaction, Wait
from .statements import is_write

_TAKE_STATEMENTS = ("execute", "scalar", "scalars")
# Statements that run through `Session.connection` bypass the wrappers.
_COUNT_AS_WRITES = ("connection", "delete")
# The logs to which this context reports. Only locks keep them alive.
_logs: ContextVar[tuple[weakref.ref[SessionLog], ...]] = ContextVar("redismutex_session_logs", default=())
_transactions: weakref.WeakKeyDictionary[SessionTransaction, _Transaction] = weakref.WeakKeyDictionary()


class _Use:
    """What one session has done in its last transaction."""

    #: `None` until that transaction has begun, which a statement does after it was noted.
    transaction: Optional[weakref.ref[SessionTransaction]] = None
    used_at = -inf
    written_at = -inf

    def note(self, session: Session, writes: bool) -> None:
        current = session.get_transaction()
        if self.transaction is not None and (current is None or self.transaction() is not current):
            self.written_at = -inf
        self.transaction = None if current is None else weakref.ref(current)
        self.used_at = _log.now()
        if writes:
            self.written_at = self.used_at

    def writer(self, session: Session, since: float) -> Optional[SessionTransaction]:
        """The open transaction, if it has written since then, or is going to at its next flush."""
        transaction = None if self.transaction is None else self.transaction()
        if transaction is None or not transaction.is_active or self.used_at < since:
            return None
        # `session.dirty` would visit every changed object, at each lock.
        return transaction if self.written_at >= since or session.identity_map.check_modified() else None


class SessionLog:
    """The sessions that are used under the locks of one thread or task."""

    # Each lock makes one, so it has no constructor.
    uses: Optional[weakref.WeakKeyDictionary[Session, _Use]] = None
    #: Set if further locks of this flow share the log.
    flow: Optional[ControlFlow] = None

    def note(self, session: Session, writes: bool) -> None:
        if self.uses is None:
            self.uses = weakref.WeakKeyDictionary()
        self.uses.setdefault(session, _Use()).note(session, writes)

    def writers(self, since: float) -> list[Transaction]:
        """The open transactions that have written since then."""
        found: list[Transaction] = []
        for session, use in () if self.uses is None else self.uses.copy().items():
            if (transaction := use.writer(session, since)) is not None:
                if transaction not in _transactions:
                    _transactions[transaction] = _Transaction(session, transaction)
                found.append(_transactions[transaction])
        return found

    def resume(self) -> None:
        """Makes this context report to the log, if it does not."""
        reference = weakref.ref(self)
        if reference not in _logs.get():
            _logs.set((*(one for one in _logs.get() if one() is not None), reference))


def follow_sessions() -> SessionLog:
    """The log for a lock that this thread or task has just acquired."""
    for reference in _logs.get():
        if reference() is not None:
            return _log_of_nested_lock()
    log = SessionLog()
    _logs.set((weakref.ref(log),))
    return log


def _log_of_nested_lock() -> SessionLog:
    """Nested locks share one log, so that a statement costs the same under any number of them. The
    log of another flow would mix up the sessions of its tasks."""
    log = _logs.get()[-1]()
    if log is None or log.flow is None or not log.flow.is_here():
        log = SessionLog()
        log.flow = ControlFlow()
        log.resume()
    return log


class _Transaction(Transaction):
    """Listens to its session until the outermost transaction ends."""

    def __init__(self, session: Session, transaction: SessionTransaction) -> None:
        super().__init__("use redismutex.sqlalchemy.transaction_lock, or commit inside the lock")
        self._transaction = weakref.ref(transaction)
        self._is_committing = False
        # The program's listeners may raise, or wait for the locks.
        self._stop_listening = sqlalchemy_internals.listen_first(
            session,
            before_commit=self._before_commit,
            after_commit=self._after_commit,
            after_transaction_end=self._after_end,
        )

    def is_open(self) -> bool:
        transaction = self._transaction()
        return transaction is not None and transaction.is_active

    def _before_commit(self, session: Session) -> None:
        self._is_committing = not session.in_nested_transaction()

    def _after_commit(self, session: Session) -> None:
        if not session.in_nested_transaction():
            self._stop_listening()
            self.end(is_committed=True, wait=_wait_of(session))

    def _after_end(self, session: Session, transaction: SessionTransaction) -> None:
        if transaction.parent is None:
            self._stop_listening()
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


def is_mocked() -> bool:
    """Whether a test has replaced a method that `listen` would wrap. A mock takes no `self`, and its
    end would remove the wrapper."""
    return any(is_mock(getattr(Session, name, None)) for name in (*_TAKE_STATEMENTS, *_COUNT_AS_WRITES))


def listen() -> bool:
    """Begins to note what each session does under a lock. Returns whether that is possible.

    No event fits a statement. In most versions, a listener of `do_orm_execute` makes a query with
    `yield_per` and `selectinload` fail, and the events of an engine do not name the session. So the
    methods that take a statement are wrapped."""
    # SQLAlchemy is supported from 2.0. This method came with 1.4, so an older one has not lost it.
    if not hasattr(Session, "get_transaction") or not sqlalchemy_internals.can_listen_first():
        return False
    for name in _TAKE_STATEMENTS:
        _wrap(name, _is_writing_statement)
    for name in _COUNT_AS_WRITES:
        _wrap(name, lambda _: True)
    event.listen(Session, "after_attach", _after_attach)
    event.listen(Session, "after_transaction_create", _after_transaction_create)
    return True


def _wrap(name: str, writes: Callable[[object], bool]) -> None:
    """`writes` gets the method's first argument."""
    method = getattr(Session, name)

    @wraps(method)
    def noting(session: Session, /, *args: Any, **options: Any) -> Any:
        if _is_under_lock():
            with ignoring_errors():
                _note(session, writes(args[0] if args else options.get("statement")))
        return method(session, *args, **options)

    setattr(Session, name, noting)


def _is_writing_statement(statement: object) -> bool:
    # `from_statement` and `text().columns()` wrap the statement that is sent.
    while not isinstance(statement, TextClause) and (inner := vars(statement).get("element")) is not None:
        statement = inner
    if isinstance(statement, TextClause):
        return is_write(statement.text)
    return bool(getattr(statement, "is_dml", False))


def _after_attach(session: Session, _: object) -> None:
    _note(session, writes=True)


def _after_transaction_create(session: Session, transaction: SessionTransaction) -> None:
    """A flush and a bulk operation begin a transaction that is neither outermost nor a savepoint."""
    _note(session, writes=transaction.parent is not None and not transaction.nested)


def _is_under_lock() -> bool:
    return any(reference() is not None for reference in _logs.get())


def _note(session: Session, writes: bool) -> None:
    for reference in _logs.get():
        if (log := reference()) is not None:
            with ignoring_errors():
                log.note(session, writes)
