"""Locks without `atomic=` in a transaction. test_django_atomic.py runs them in a child process."""

import gc
import os
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import django.test
import pytest
from asgiref.sync import async_to_sync
from django.db import connection, connections, transaction

from redismutex import Lock, RedisMutex, _log, aio, with_redismutex
from redismutex._holding.commits import deferred, watch
from redismutex.django import acache_lock, cache_lock, with_cache_lock
from support.django_shop import URL, Order, client
from support.locks import queued
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, eventually

mutex = RedisMutex(URL, **PATIENT)
through_client = RedisMutex(client, transport="client", **PATIENT)
reentrant = RedisMutex(URL, reentrant=True, **PATIENT)
LOCKS = {
    "acquire": lambda: mutex.acquire("a"),
    "try_acquire": lambda: mutex.try_acquire("a"),
    "acquire_lock": lambda: mutex.acquire_lock("a"),
    "acquire_all": lambda: mutex.acquire_all(["a", "b"]),
    "client transport": lambda: through_client.acquire("a"),
    "client transport, acquire_all": lambda: through_client.acquire_all(["b", "a"]),
    "reentrant": lambda: reentrant.acquire("a"),
    "reentrant, acquire_all": lambda: reentrant.acquire_all(["a", "b"]),
    "quorum": lambda: RedisMutex([URL], **PATIENT).acquire("a"),
    "cache_lock": lambda: cache_lock("a", **PATIENT),
    "Lock": lambda: Lock(client, "a", LONG_LEASE, blocking=False),
    "Lock without timeout": lambda: Lock(client, "a", expiry=LONG_LEASE),
    "Lock with renew": lambda: Lock(client, "a", 2 * LONG_LEASE, renew=True, expiry=LONG_LEASE),
    "Lock on the client transport": lambda: Lock(client, "a", LONG_LEASE, transport="client"),
}
each_lock = pytest.mark.parametrize("lock", LOCKS.values(), ids=LOCKS)


@pytest.fixture(autouse=True)
def _fresh():
    gc.disable()
    _log.state = _log.LogState()
    Order.objects.update(paid=0)
    yield
    connections.close_all()
    client.delete("a", "b")


@pytest.fixture
def patient(monkeypatch):
    """No stall of a busy machine ends the wait for a commit."""
    monkeypatch.setattr(watch, "_LONGEST_SECONDS", LONG_LEASE)


def write():
    Order.objects.update(paid=1)


def in_thread(work):
    def closing():
        try:
            return work()
        finally:
            connections.close_all()

    pool = ThreadPoolExecutor(1)
    future = pool.submit(closing)
    pool.shutdown(wait=False)
    return future


def read_under_lock():
    with mutex.acquire("a"):
        return Order.objects.get().paid


@each_lock
@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("commits", [True, False])
def test_lock_ends_with_the_transaction(lock, commits, caplog):
    seen = []
    with transaction.atomic():
        transaction.on_commit(lambda: seen.append(client.exists("a", "b")))
        with lock():
            Order.objects.get()
        assert not client.exists("a", "b")
        with lock():
            write()
        assert client.exists("a")
        transaction.set_rollback(not commits)
    assert not client.exists("a", "b")
    assert seen == [0] * commits
    assert caplog.text == ""


@each_lock
@pytest.mark.usefixtures("patient")
def test_owner_takes_the_key_again_ahead_of_a_waiter(lock):
    with transaction.atomic():
        with lock():
            write()
        assert not mutex.locked("a") and not Lock(client, "a").locked()
        assert in_thread(lambda: mutex.locked("a") and Lock(client, "a").locked()).result()
        waiter = in_thread(read_under_lock)
        eventually(lambda: queued(client, "a"))
        for _ in range(2):
            with lock():
                assert mutex.locked("a")
        assert client.exists("a") and not waiter.done()
    assert waiter.result(PATIENCE) == 1


@pytest.mark.usefixtures("patient")
def test_decorators_wait_for_the_commit():
    for decorator in with_redismutex(URL, "a", **PATIENT), with_cache_lock(keys=["a", "b"], **PATIENT):
        with transaction.atomic():
            decorator(write)()
            assert client.exists("a")
        assert not client.exists("a", "b")


@pytest.mark.usefixtures("patient")
def test_commit_does_not_release_a_lock_that_is_held_again():
    with transaction.atomic():
        with mutex.acquire("a"):
            write()
        guard = mutex.acquire_all(["a", "b"])
    assert client.get("a").decode() == guard.values["a"]
    guard.release()
    assert not client.exists("a", "b")


@pytest.mark.usefixtures("patient")
def test_commit_does_not_release_the_outer_reentrant_guard():
    with reentrant.acquire("a"):
        with transaction.atomic(), reentrant.acquire("a"):
            write()
        assert client.exists("a")
    assert not client.exists("a")


@pytest.mark.usefixtures("patient")
def test_acquisition_that_cannot_adopt_the_key_does_not_wait_for_itself():
    def with_own_token():
        lock = Lock(client, "a", LONG_LEASE)
        assert lock.acquire(blocking=False, token="mine")
        lock.release()

    for again in (
        lambda: mutex.try_acquire("a", shared=True).release(),
        lambda: mutex.get_or_compute("a", bytes, ttl=0.01, block_time=0),
        with_own_token,
    ):
        with transaction.atomic():
            with mutex.acquire("a"):
                write()
            again()


@pytest.mark.usefixtures("patient")
def test_lock_waits_for_a_caught_error_a_savepoint_and_both_databases():
    with transaction.atomic("other"):
        with transaction.atomic():
            with suppress(KeyError), mutex.acquire("a"):
                Order.objects.using("other").create(id=2, paid=0)
                write()
                raise KeyError
            with suppress(KeyError), transaction.atomic():
                raise KeyError
        assert client.exists("a")
        transaction.set_rollback(True, "other")
    assert not client.exists("a")


@pytest.fixture(scope="module")
def routines():
    with connection.cursor() as cursor:
        cursor.execute("CREATE FUNCTION pay() RETURNS void LANGUAGE sql AS 'UPDATE orders SET paid = 1'")
        cursor.execute("CREATE MATERIALIZED VIEW report AS SELECT 1")


@pytest.mark.usefixtures("patient", "routines")
@pytest.mark.parametrize(
    "sql",
    [
        "/* app */ UPDATE orders SET paid = 1",
        "-- app\nupdate orders SET paid = 1",
        "WITH sold AS (UPDATE orders SET paid = 1 RETURNING id) SELECT * FROM sold",
        "SET LOCAL lock_timeout = '5s'; UPDATE orders SET paid = 1",
        "SELECT pay()",
        "SELECT pay() FROM orders",
        "REFRESH MATERIALIZED VIEW report",
        "CREATE TABLE receipts (n int)",
    ],
)
def test_raw_write_is_seen(sql):
    with transaction.atomic():
        with mutex.acquire("a"), connection.cursor() as cursor:
            cursor.execute(sql)
        assert client.exists("a")


def copy_nothing(cursor):
    with cursor.copy("COPY orders FROM STDIN"):
        pass


@pytest.mark.usefixtures("patient", "routines")
@pytest.mark.parametrize("is_debugging", [False, True])
@pytest.mark.parametrize("call", [lambda cursor: cursor.callproc("pay"), copy_nothing], ids=["callproc", "copy"])
def test_write_without_execute_is_seen(call, is_debugging, monkeypatch):
    monkeypatch.setattr(connections["default"], "force_debug_cursor", is_debugging)
    with transaction.atomic(), connection.cursor() as cursor:
        with mutex.acquire("a"):
            call(cursor)
        assert client.exists("a")
        assert not hasattr(cursor, "copy_expert"), "only psycopg2 has it"
    assert not client.exists("a")


@pytest.mark.usefixtures("patient")
def test_lock_from_another_thread_waits():
    lock = Lock(client, "a", LONG_LEASE, thread_local=False)
    for acquire in lambda: mutex.acquire("a"), lambda: lock.acquire() and lock:
        with transaction.atomic():
            for work, waits in (Order.objects.get, False), (write, True):
                acquired = in_thread(acquire).result(PATIENCE)
                work()
                acquired.release()
                assert client.exists("a") == waits
        assert not client.exists("a")


def test_transaction_of_another_thread_is_left_alone():
    guard = in_thread(lambda: mutex.acquire("a")).result(PATIENCE)
    with transaction.atomic():
        write()
        in_thread(guard.release).result(PATIENCE)
        assert not client.exists("a") and connection.run_on_commit == []


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize(
    "lock",
    [lambda: acache_lock("a", blocking=False, **PATIENT), lambda: aio.Lock(URL, "a", LONG_LEASE, blocking=False)],
    ids=["acache_lock", "Lock"],
)
def test_asyncio_lock_waits_for_the_transaction_around_async_to_sync(lock):
    @async_to_sync
    async def pay():
        async with lock():
            await Order.objects.aupdate(paid=1)

    with transaction.atomic():
        for _ in range(2):
            pay()
            assert client.exists("a")
    assert not client.exists("a")


@pytest.mark.usefixtures("patient")
@pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
def test_forked_child_does_not_release_the_lock():
    with transaction.atomic():
        with through_client.acquire("a"):
            write()
        if (child := os.fork()) == 0:
            connection.run_on_commit = []
            os._exit(0 if through_client.try_acquire("a") is None else 1)
        assert os.waitpid(child, 0)[1] == 0
        assert client.exists("a")


@pytest.mark.usefixtures("patient")
def test_shares_rates_and_test_cases_do_not_wait():
    with transaction.atomic():
        for share in {"limit": 2}, {"shared": True}:
            with mutex.acquire("a", **share):
                write()
            assert not client.exists("a")

    class Case(django.test.TestCase):
        def runTest(self):
            with transaction.atomic():
                with cache_lock("a", **PATIENT):
                    write()
                assert not client.exists("a")

    result = unittest.TestSuite([Case()]).run(unittest.TestResult())
    assert result.wasSuccessful(), result.errors + result.failures


def test_only_cache_lock_waits_longer_than_half_a_second_for_a_blind_write():
    for atomic, longest in (None, LONG_LEASE), (False, 0.5):
        settings = {"atomic": atomic, **PATIENT}
        with transaction.atomic():
            with cache_lock("a", **settings):
                write()
            with_cache_lock("b", **settings)(write)()
            for key in "ab":
                assert client.pttl(key) <= longest * 1000 + 1
                assert atomic is False or client.pttl(key) > 1000


def test_wait_stays_within_the_limits_of_the_lock():
    with transaction.atomic():
        with cache_lock("a", expiry=LONG_LEASE / 2, max_hold=LONG_LEASE) as guard:
            guard._guard_inner.watch._held_since -= LONG_LEASE - 1
            write()
        assert client.pttl("a") <= 1001


def read_and_update():
    Order.objects.get()
    write()


def read_and_insert():
    Order.objects.get()
    Order.objects.create(id=2, paid=0)


@pytest.fixture
def waits(monkeypatch):
    """The seconds for which each release has kept its key. A stall would shorten a `PTTL`."""
    seconds = []
    defer = watch.Watch.defer
    monkeypatch.setattr(watch.Watch, "defer", lambda *arguments: seconds.append(defer(*arguments)) or seconds[-1])
    return seconds


@pytest.mark.parametrize(("work", "seconds"), [(write, 0.25), (read_and_insert, 0.25), (read_and_update, 4)])
def test_holder_that_has_waited_keeps_the_lock_for_less_unless_it_updates_after_a_read(work, seconds, waits):
    first = mutex.acquire("a")

    def second():
        with transaction.atomic():
            Order.objects.get()
            with mutex.acquire("a"):
                work()
            transaction.set_rollback(True)
            return client.pttl("a")

    waiter = in_thread(second)
    eventually(lambda: queued(client, "a"))
    time.sleep(0.5)
    first.release()
    assert waiter.result(PATIENCE) <= seconds * 1000 + 1
    assert waits == [pytest.approx(seconds)]


@each_lock
def test_update_after_a_read_waits_at_least_four_seconds(lock, waits):
    with transaction.atomic():
        with lock():
            read_and_update()
    assert min(waits) >= 3.99


def test_transaction_that_takes_a_key_again_does_not_get_the_long_wait_again(waits, monkeypatch):
    monkeypatch.setattr(watch, "_AFTER_UPDATE_SECONDS", LONG_LEASE / 2)
    with transaction.atomic():
        for _ in range(2):
            with mutex.acquire("a"):
                read_and_update()
            if release := deferred.own_release("a"):
                release.first_released_at -= LONG_LEASE / 2
                release.until = 0
    assert waits[0] == pytest.approx(LONG_LEASE / 2) and waits[1] <= 0.5


def test_late_commit_lets_the_next_holder_in_and_warns(caplog):
    with transaction.atomic():
        with mutex.acquire("a"):
            write()
        guard = in_thread(lambda: mutex.acquire("a")).result(PATIENCE)
        assert caplog.text == ""
    assert 'lock "a" was released before its transaction committed' in caplog.text
    assert client.get("a").decode() == guard.value
    guard.release()


def test_transaction_that_takes_one_key_in_a_loop_lets_a_waiter_in():
    with transaction.atomic():
        with mutex.acquire("a"):
            write()
            waiter = in_thread(read_under_lock)
            eventually(lambda: queued(client, "a"))

        def is_served():
            with mutex.acquire("a"):
                write()
            return waiter.done()

        eventually(is_served)


def test_cache_lock_is_followed_by_the_lock_of_the_cache():
    """django-redis's `cache.lock` is the client's. A patch makes it a `Lock`."""
    with transaction.atomic():
        with cache_lock("a", **PATIENT):
            write()
        with client.lock("a", blocking=False, lock_class=Lock):
            write()
        assert client.pttl("a") > 1000
    assert not client.exists("a")
    with transaction.atomic():
        with cache_lock("a", expiry=0.5, block_time=0, renew=True, on_lost="log"):
            write()
        with client.lock("a", blocking_timeout=PATIENCE):
            write()


def test_cache_lock_and_a_row_lock_in_opposite_order_do_not_hang():
    halfway = threading.Barrier(2)
    settings = {"expiry": 1, "renew": True, "block_time": None, "on_lost": "log"}

    @transaction.atomic
    def lock_first():
        with cache_lock("a", **settings):
            Order.objects.create(id=2, paid=0)
        halfway.wait(PATIENCE)
        write()
        Order.objects.filter(id=2).delete()

    @transaction.atomic
    def row_first():
        write()
        halfway.wait(PATIENCE)
        with cache_lock("a", **settings):
            write()

    for request in [in_thread(lock_first), in_thread(row_first)]:
        request.result(PATIENCE)


@pytest.mark.usefixtures("patient")
def test_plain_lock_is_followed_by_one_with_atomic():
    with transaction.atomic():
        with cache_lock("a", **PATIENT):
            write()
        with suppress(KeyError), cache_lock("a", atomic=True, **PATIENT):
            raise KeyError
        assert client.exists("a")
        with cache_lock("a", atomic=True, **PATIENT):
            write()
    assert not client.exists("a")


def test_locks_of_one_transaction_share_one_callback():
    with transaction.atomic():
        for number in range(20):
            with mutex.acquire(f"row:{number}"):
                write()
        assert len(connection.run_on_commit) == 1
    assert not deferred.deferred_releases.get()
