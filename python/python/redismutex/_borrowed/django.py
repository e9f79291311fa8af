"""What the package borrows from Django: mostly attributes of a database connection, here `db`.

This module does not import Django, because every lock asks it for the open transactions.
"""

from __future__ import annotations

import sys
from functools import cache, wraps
from importlib import import_module
from typing import Any, Callable

from .._origins import base_named
from .base import Borrowed, Library
from .samples import made_with

DJANGO = Library("Django", "django")

_TRANSACTION = ["in_atomic_block", "needs_rollback", "run_on_commit"]
_COMMIT = ["commit_on_exit", "run_and_clear_commit_hooks", "connection", "autocommit", "errors_occurred"]

_CANNOT_FOLLOW = "follow a transaction"
_WITHOUT_ATOMIC = "take the lock outside the transaction, without atomic="
ATOMIC_CONNECTION = Borrowed(DJANGO, _TRANSACTION + _COMMIT, cannot=_CANNOT_FOLLOW, remedy=_WITHOUT_ATOMIC)
# Only a lock that joins a transaction needs these two, which came with Django 4.1.
JOINED_CONNECTION = Borrowed(DJANGO, ["atomic_blocks"], cannot=_CANNOT_FOLLOW, remedy=_WITHOUT_ATOMIC)
ATOMIC_BLOCK = Borrowed(DJANGO, ["_from_testcase"], cannot=_CANNOT_FOLLOW, remedy=_WITHOUT_ATOMIC)

_CANNOT_WATCH = "keep a lock until the commit"
WATCHED_CONNECTION = Borrowed(
    DJANGO,
    [*_TRANSACTION, "atomic_blocks", "commit_on_exit", "errors_occurred"],
    cannot=_CANNOT_WATCH,
)
WATCHED_CURSOR = Borrowed(DJANGO, ["_execute_with_wrappers"], cannot=_CANNOT_WATCH)
WATCHED_BLOCK = Borrowed(DJANGO, ["_from_testcase"], cannot=_CANNOT_WATCH, has=made_with(None, True, False))

ISOLATION = Borrowed(DJANGO, ["isolation_level"], cannot="warn of a lock that joins under REPEATABLE READ")

CACHES = Borrowed(DJANGO, ["settings"], cannot="find the server of a cache", remedy="use a RedisMutex")
REDIS_CACHE = Borrowed(
    DJANGO,
    ["_cache", "_cache.get_client"],
    cannot="find the client of a RedisCache",
    remedy="add a 'LOCK_SERVER' with the server's URL to this entry of CACHES",
)
CACHE_MODULE = Borrowed(DJANGO, ["default_key_func"], cannot="spare async code the search for its tenant")
LAZY_OBJECT = Borrowed(
    DJANGO, ["_wrapped", "_setup"], cannot="see the client in a lazy object", remedy="pass the client itself"
)


@cache
def can_watch() -> bool:
    """Whether a lock can follow transactions. Django's apps must be ready."""
    if not _lists_open_connections():
        return False
    db = sys.modules["django.db"].connections["default"]
    if DJANGO.defines(type(db)) and not WATCHED_CONNECTION.is_usable(db):
        return False
    if (cursor := cursor_class()) is not None and not WATCHED_CURSOR.is_usable(cursor):
        return False
    # Not by way of `transaction.atomic` or `django.db.transaction`, which tests often mock.
    block_class = getattr(import_module("django.db.transaction"), "Atomic", None)
    return not DJANGO.defines(block_class) or WATCHED_BLOCK.is_usable(block_class)


def _lists_open_connections() -> bool:
    """This public feature came with the watched names, so a Django without it is too old to be
    supported, and has not lost them."""
    try:
        import_module("django.db.utils").ConnectionHandler({}).all(initialized_only=True)
    except TypeError:
        return False
    return True


def _from_tests(db: Any) -> list[bool]:
    JOINED_CONNECTION.require(db)
    try:
        return [block._from_testcase for block in db.atomic_blocks]
    except AttributeError:
        raise ATOMIC_BLOCK.refusal("_from_testcase") from None


def in_transaction(db: Any) -> bool:
    return bool(db.in_atomic_block)


def in_test_case(db: Any) -> bool:
    """Whether the transaction belongs to a `TestCase`, which never commits it."""
    return any(_from_tests(db))


def needs_rollback(db: Any) -> bool:
    return bool(db.needs_rollback)


def is_committed_by_hand(db: Any) -> bool:
    return not (db.commit_on_exit if in_transaction(db) else db.get_autocommit())


def is_repeatable_read(db: Any) -> bool:
    """Whether `OPTIONS` set that level. MySQL has a string for it, and PostgreSQL an enum."""
    if db.vendor in ("postgresql", "mysql") and "isolation_level" in db.settings_dict["OPTIONS"]:
        ISOLATION.is_usable(db)
    level = getattr(db, "isolation_level", None)
    return "repeatable" in str(getattr(level, "name", level)).lower()


def cursor_class() -> Any:
    """The base of all cursors, or `None` while a test has replaced it."""
    found = getattr(import_module("django.db.backends.utils"), "CursorWrapper", None)
    return found if DJANGO.defines(found) else None


def call_before_statements(cursors: Any, callback: Callable[[Any, object], None]) -> None:
    """Calls `callback` with the connection and the SQL wherever the class `cursors` would call an
    execute wrapper. Other packages patch and restore the public `execute`."""
    execute = cursors._execute_with_wrappers

    @wraps(execute)
    def executing(cursor: Any, sql: object, *args: Any, **options: Any) -> Any:
        callback(cursor.db, sql)
        return execute(cursor, sql, *args, **options)

    cursors._execute_with_wrappers = executing


def commit_callbacks(db: Any) -> list[Any]:
    return [entry[1] for entry in db.run_on_commit]


def on_commit_first(db: Any, callback: Callable[[], None]) -> None:
    """Like `on_commit`, but `callback` runs before those that are registered already."""
    entries = db.run_on_commit
    db.on_commit(callback)
    entries.insert(0, entries.pop())


def on_outermost_commit_first(db: Any, callback: Callable[[], None]) -> None:
    """Like `on_commit_first`, but no rollback to a savepoint drops `callback`."""
    on_commit_first(db, callback)
    savepoints = db.run_on_commit[0][0]
    savepoints.clear()


def take_commit_callbacks(db: Any, but: list[Any]) -> list[Any]:
    """Removes the commit callbacks other than `but`, and returns them for `run_commit_callbacks`."""
    entries = db.run_on_commit
    kept = set(map(id, but))
    db.run_on_commit = [entry for entry in entries if id(entry[1]) in kept]
    return [entry for entry in entries if id(entry[1]) not in kept]


def run_commit_callbacks(db: Any, taken: list[Any]) -> None:
    db.run_on_commit = taken
    db.run_and_clear_commit_hooks()


def driver_connection(db: Any) -> Any:
    return db.connection


def has_ended_cleanly(db: Any, connection: object) -> bool:
    """Whether the database has confirmed the end of the transaction on `connection`. Otherwise
    Django has replaced that connection, or could not turn its autocommit on again."""
    return bool(db.autocommit) and driver_connection(db) is connection


def has_failed_to_end(db: Any) -> bool:
    """While Django drops its commit callbacks: whether COMMIT or ROLLBACK got no answer. After a
    rollback that succeeds, Django clears `errors_occurred` first."""
    return bool(db.errors_occurred) and not in_transaction(db)


def cache_settings(caches: Any, using: str) -> Any:
    """The entry from which `caches` makes that cache. A program may have replaced the entries, so
    they can differ from the setting `CACHES`."""
    try:
        entries = caches.settings
    except AttributeError:
        raise CACHES.refusal("settings") from None
    return entries.get(using, {})


def redis_cache_client(backend: Any) -> Any:
    """The client of Django's own `RedisCache` or of a backend like it, and otherwise `None`."""
    get_client = getattr(getattr(backend, "_cache", None), "get_client", None)
    if callable(get_client):
        return get_client(write=True)
    if base := base_named(type(backend), [("django.core.cache.backends.redis", "RedisCache")]):
        # A subclass may have a `_cache` of its own. This new backend does not connect.
        REDIS_CACHE.require(base("redis://", {}))
    return None


@cache
def default_key_function() -> object:
    """The `key_func` of a cache without a `KEY_FUNCTION`, or else an object that no cache has."""
    from django.core.cache.backends import base

    return base.default_key_func if CACHE_MODULE.is_usable(base) else object()


def unwrap_lazy(lazy: Any) -> Any:
    """What a `LazyObject` stands for, or else `lazy` itself, which forwards each call."""
    # The object would forward the question for a missing name.
    if not LAZY_OBJECT.is_usable(type(lazy)):
        return lazy
    # Before `_setup`, this is Django's `empty`, a plain `object()`.
    if type(lazy._wrapped) is object:
        lazy._setup()
    return lazy._wrapped
