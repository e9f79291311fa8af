"""What the package borrows from SQLAlchemy's Core. A program that uses only that has no ORM."""

from __future__ import annotations

from functools import wraps
from typing import Any, Callable

from sqlalchemy.engine import Connection

from .base import Borrowed, Library

SQLALCHEMY = Library("SQLAlchemy", "sqlalchemy")

CONNECTION = Borrowed(
    SQLALCHEMY,
    ["_execute_context", "_is_autocommit_isolation"],
    cannot="keep a lock until the commit",
    remedy="put mutex.acquire around the transaction",
)


def can_watch() -> bool:
    # SQLAlchemy is supported from 2.0. This method came with 1.4, so an older one has lost nothing.
    if not SQLALCHEMY.defines(Connection) or not hasattr(Connection, "get_transaction"):
        return False
    return CONNECTION.is_usable(Connection)


def call_after_statements(callback: Callable[[Connection, object], None]) -> None:
    """Calls `callback` after each statement of each connection. `str` of its argument is the SQL.

    An event would do, but a listener cannot be added while the program runs: a thread that is
    inside another listener of that event would fail."""
    execute = Connection._execute_context

    @wraps(execute)
    def executing(
        connection: Connection, dialect: Any, constructor: Any, statement: Any, *args: Any, **kw: Any
    ) -> Any:
        result = execute(connection, dialect, constructor, statement, *args, **kw)
        callback(connection, statement)
        return result

    Connection._execute_context = executing  # type: ignore[method-assign, assignment]


def has_autocommit(connection: Connection) -> bool:
    return connection._is_autocommit_isolation()
