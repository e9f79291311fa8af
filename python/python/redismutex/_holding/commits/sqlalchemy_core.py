"""Follows the statements and the transactions of SQLAlchemy's connections, blocking or asyncio."""

from __future__ import annotations

import weakref
from functools import wraps
from typing import Optional

from sqlalchemy.engine import Connection, RootTransaction

from ..._borrowed import sqlalchemy_core as sqlalchemy_internals
from ..._runtime.interrupts import ignoring_errors
from . import logs
from .deferred import Transaction, Wait
from .statements import effect_of

#: The transaction of the session that has last used each connection. While that is open, the
#: statements count for it. A test suite binds its sessions to a connection that never commits.
session_transactions: weakref.WeakKeyDictionary[Connection, Transaction] = weakref.WeakKeyDictionary()
_transactions: weakref.WeakKeyDictionary[RootTransaction, _Transaction] = weakref.WeakKeyDictionary()


class _Transaction(Transaction):
    def __init__(self, transaction: RootTransaction) -> None:
        super().__init__("commit inside the lock")
        self._transaction = weakref.ref(transaction)

    def is_open(self) -> bool:
        transaction = self._transaction()
        return transaction is not None and transaction.is_active


def is_ready() -> bool:
    return True


def listen() -> None:
    """Begins to note the statements of all connections."""
    if not sqlalchemy_internals.can_watch():
        return
    # No event follows the end of a connection's transaction.
    _wrap_end("commit", is_committed=True)
    _wrap_end("rollback", is_committed=False)
    _wrap_end("close", is_committed=False)
    sqlalchemy_internals.call_after_statements(_note)


def _note(connection: Connection, statement: object) -> None:
    if not logs.live_logs:
        return
    with ignoring_errors():
        effect = effect_of(str(statement))
        if sqlalchemy_internals.has_autocommit(connection):
            effect = effect._replace(writes=False, updates=False)
        if (transaction := _transaction_of(connection)) is not None:
            logs.note(transaction, effect)


def _transaction_of(connection: Connection) -> Optional[Transaction]:
    of_session = session_transactions.get(connection)
    if of_session is not None and of_session.is_open():
        return of_session
    root = connection.get_transaction()
    if root is None:
        return None
    return _transactions.get(root) or _transactions.setdefault(root, _Transaction(root))


def _wrap_end(name: str, is_committed: bool) -> None:
    method = getattr(RootTransaction, name)

    @wraps(method)
    def ending(root: RootTransaction) -> None:
        transaction = _transactions.pop(root, None) if _transactions else None
        # A COMMIT without an answer may still succeed, so after an error the keys expire.
        method(root)
        if transaction is not None:
            transaction.end(is_committed, _wait_of(root.connection))

    setattr(RootTransaction, name, ending)


def _wait_of(connection: Connection) -> Optional[Wait]:
    """Only an `AsyncConnection` can await. Its module has imported the ORM."""
    with ignoring_errors():
        if connection.dialect.is_async:
            from ..._borrowed.sqlalchemy import await_function

            return await_function()
    return None
