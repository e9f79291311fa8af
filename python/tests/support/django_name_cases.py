"""Proves each name that is borrowed from Django by its behaviour. The argument is a server's URL."""

import sys
import unittest
from contextlib import suppress
from importlib.util import find_spec
from unittest import mock

import django
import redis
from django.conf import settings
from django.core.cache import caches
from django.db import DatabaseError, connections, transaction
from django.db.utils import ConnectionHandler
from django.test import TestCase
from django.utils.functional import SimpleLazyObject

from redismutex._borrowed import django as borrowed

CACHE = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": sys.argv.pop()}
settings.configure(
    CACHES={"default": CACHE, "custom": {**CACHE, "KEY_FUNCTION": lambda key, *_: key}},
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
)
django.setup()
db = connections["default"]


class Transactions(unittest.TestCase):
    def test_names_exist(self):
        borrowed.ATOMIC_CONNECTION.require(db)
        assert borrowed.can_watch()

    def test_open_transaction(self):
        with transaction.atomic():
            assert borrowed.in_transaction(db)
            assert not borrowed.in_test_case(db)
        assert not borrowed.in_transaction(db)

    def test_callback_outlives_its_savepoint(self):
        calls = []
        with transaction.atomic():
            transaction.on_commit(lambda: calls.append("program's"))
            with transaction.atomic():
                borrowed.on_outermost_commit_first(db, lambda: calls.append("ours"))
                transaction.set_rollback(True)
        assert calls == ["ours", "program's"]

    def test_needs_rollback(self):
        with transaction.atomic():
            assert not borrowed.needs_rollback(db)
            transaction.set_rollback(True)
            assert borrowed.needs_rollback(db)

    def test_manual_commits(self):
        with transaction.atomic():
            assert not borrowed.is_committed_by_hand(db)
        transaction.set_autocommit(False)
        self.addCleanup(transaction.set_autocommit, True)
        self.addCleanup(transaction.rollback)
        assert borrowed.is_committed_by_hand(db)
        with transaction.atomic():
            assert borrowed.is_committed_by_hand(db)

    def test_call_before_statements(self):
        callback = mock.Mock()
        cursors = type("Cursors", (borrowed.cursor_class(),), {})
        borrowed.call_before_statements(cursors, callback)
        cursor = cursors(db.cursor().cursor, db)
        cursor.execute("CREATE TABLE numbers (n int)")
        cursor.executemany("INSERT INTO numbers VALUES (%s)", [[1]])
        assert [call.args[1].split()[0] for call in callback.mock_calls] == ["CREATE", "INSERT"]

    def test_commit_callbacks(self):
        ran = []
        first, second, later = (lambda name=name: ran.append(name) for name in ("first", "second", "later"))
        with transaction.atomic():
            transaction.on_commit(later)
            transaction.on_commit(second)
            borrowed.on_commit_first(db, first)
            assert borrowed.commit_callbacks(db) == [first, later, second]
            taken = borrowed.take_commit_callbacks(db, but=[first, second])
        assert ran == ["first", "second"]
        borrowed.run_commit_callbacks(db, taken)
        assert ran == ["first", "second", "later"]

    def test_clean_end(self):
        with transaction.atomic():
            driver = borrowed.driver_connection(db)
            assert driver.in_transaction
            assert not borrowed.has_ended_cleanly(db, driver)
        assert borrowed.has_ended_cleanly(db, driver)
        assert not borrowed.has_ended_cleanly(db, object())

    def test_failed_end(self):
        with suppress(DatabaseError), transaction.atomic():
            db.cursor().execute("NONSENSE")
        assert not borrowed.has_failed_to_end(db)
        with suppress(DatabaseError), db.wrap_database_errors:
            raise db.Database.OperationalError("no answer")
        assert borrowed.has_failed_to_end(db)
        transaction.rollback()
        assert not borrowed.has_failed_to_end(db)


class TransactionOfATestCase(TestCase):
    def test_it_is_told_apart(self):
        assert borrowed.in_test_case(db)
        with transaction.atomic():
            assert borrowed.in_test_case(db)


def unconnected(engine, level):
    entry = {"ENGINE": f"django.db.backends.{engine}", "NAME": "none", "OPTIONS": {"isolation_level": level}}
    return ConnectionHandler({"default": entry})["default"]


class IsolationLevels(unittest.TestCase):
    def test_mysql(self):
        parts = ["MySQLdb", "MySQLdb.constants", "MySQLdb.converters"]
        with mock.patch.dict(sys.modules, dict.fromkeys(parts, mock.MagicMock(version_info=(99,)))):
            for level, expected in [("repeatable read", True), ("read committed", False)]:
                mysql = unconnected("mysql", level)
                mysql.get_connection_params()
                assert borrowed.is_repeatable_read(mysql) is expected

    @unittest.skipUnless(find_spec("psycopg"), "the main tests do not install psycopg")
    def test_postgresql(self):
        from psycopg import IsolationLevel

        for level, expected in [(IsolationLevel.REPEATABLE_READ, True), (IsolationLevel.READ_COMMITTED, False)]:
            postgres = unconnected("postgresql", level)
            with mock.patch("psycopg.connect"):
                postgres.get_new_connection({})
            assert borrowed.is_repeatable_read(postgres) is expected


class Caches(unittest.TestCase):
    def test_settings(self):
        assert borrowed.cache_settings(caches, "default") == CACHE

    def test_client(self):
        client = borrowed.redis_cache_client(caches["default"])
        assert isinstance(client, redis.Redis)
        caches["default"].set("borrowed", 7)
        assert client.get(caches["default"].make_key("borrowed")) == b"7"
        caches["default"].delete("borrowed")

    def test_default_key_function(self):
        assert caches["default"].key_func is borrowed.default_key_function()
        assert caches["custom"].key_func is not borrowed.default_key_function()

    def test_lazy_object_is_set_up_once(self):
        lazy = SimpleLazyObject(list)
        inner = borrowed.unwrap_lazy(lazy)
        assert type(inner) is list
        assert borrowed.unwrap_lazy(lazy) is inner


unittest.main()
