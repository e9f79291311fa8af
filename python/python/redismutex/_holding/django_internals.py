"""Every use of the undocumented attributes of Django's database connections, here called `db`.

This module does not import Django, because every lock asks it for the open transactions.
"""

from __future__ import annotations

import sys
from typing import Any, Callable

from ..errors import MutexConfigError


def _read(owner: object, name: str) -> Any:
    try:
        return getattr(owner, name)
    except AttributeError:
        raise MutexConfigError(
            f"redismutex cannot follow the transactions of this Django, whose {type(owner).__name__} has no "
            f"{name!r}: upgrade redismutex, or take the lock outside the transaction, without atomic="
        ) from None


def open_transactions() -> list[Any]:
    """The caller's connections that are in an atomic block other than that of a `TestCase`. It
    loads no settings and opens no connection."""
    handler = getattr(sys.modules.get("django.db"), "connections", None)
    # Reading `handler.settings` would load them.
    if handler is None or "settings" not in vars(handler):
        return []
    return [db for db in handler.all(initialized_only=True) if in_transaction(db) and not all(_from_tests(db)[-1:])]


def _from_tests(db: Any) -> list[bool]:
    return [_read(block, "_from_testcase") for block in _read(db, "atomic_blocks")]


def in_transaction(db: Any) -> bool:
    return bool(_read(db, "in_atomic_block"))


def in_test_case(db: Any) -> bool:
    """Whether the transaction belongs to a `TestCase`, which never commits it."""
    return any(_from_tests(db))


def needs_rollback(db: Any) -> bool:
    return bool(_read(db, "needs_rollback"))


def is_committed_by_hand(db: Any) -> bool:
    return not (_read(db, "commit_on_exit") if in_transaction(db) else db.get_autocommit())


def is_repeatable_read(db: Any) -> bool:
    """Whether `OPTIONS` set that level. MySQL has a string for it, and PostgreSQL an enum."""
    level = getattr(db, "isolation_level", None)
    return "repeatable" in str(getattr(level, "name", level)).lower()


def execute_wrappers(db: Any) -> list[Any]:
    """The list that `db.execute_wrapper()` appends to and pops from."""
    wrappers: list[Any] = _read(db, "execute_wrappers")
    return wrappers


def commit_callbacks(db: Any) -> list[Any]:
    return [entry[1] for entry in _read(db, "run_on_commit")]


def on_commit_first(db: Any, callback: Callable[[], None]) -> None:
    """Like `on_commit`, but `callback` runs before those that are registered already."""
    entries = _read(db, "run_on_commit")
    db.on_commit(callback)
    entries.insert(0, entries.pop())


def take_commit_callbacks(db: Any, but: list[Any]) -> list[Any]:
    """Removes the commit callbacks other than `but`, and returns them for `run_commit_callbacks`."""
    entries = _read(db, "run_on_commit")
    kept = set(map(id, but))
    db.run_on_commit = [entry for entry in entries if id(entry[1]) in kept]
    return [entry for entry in entries if id(entry[1]) not in kept]


def run_commit_callbacks(db: Any, taken: list[Any]) -> None:
    db.run_on_commit = taken
    _read(db, "run_and_clear_commit_hooks")()


def driver_connection(db: Any) -> Any:
    return _read(db, "connection")


def has_ended_cleanly(db: Any, connection: object) -> bool:
    """Whether the database has confirmed the end of the transaction on `connection`. Otherwise
    Django has replaced that connection, or could not turn its autocommit on again."""
    return bool(_read(db, "autocommit")) and driver_connection(db) is connection


def has_failed_to_end(db: Any) -> bool:
    """While Django drops its commit callbacks: whether COMMIT or ROLLBACK got no answer. After a
    rollback that succeeds, Django clears `errors_occurred` first."""
    return bool(_read(db, "errors_occurred")) and not in_transaction(db)
