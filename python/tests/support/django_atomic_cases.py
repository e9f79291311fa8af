"""The tests that need a configured Django. test_django_atomic.py runs them in a child process.

The collector is off, and the tests keep their guards and exceptions, so no lock ends by luck.
"""

import asyncio
import gc
import os
import signal
import socket
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from types import SimpleNamespace

import celery
import django.test
import fakeredis
import pytest
from asgiref.sync import sync_to_async
from django.core.cache import cache
from django.core.exceptions import SynchronousOnlyOperation
from django.db import Error, IntegrityError, connection, connections, transaction

from redismutex import BlockTimeExceedError, LockLost, MutexConfigError, MutexLockError, RedisMutex, single_flight
from redismutex.django import acache_lock, cache_client, cache_lock, cache_single_flight, with_cache_lock
from support.costs import ABOUT_TENFOLD, python_calls, reads
from support.django_shop import CACHE, DATABASE, URL, Order, client, recipe, tenant
from support.locks import renewed
from support.postgres import Database
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, eventually

database = Database(DATABASE["PORT"], DATABASE["NAME"])
owning_and_joining = pytest.mark.parametrize("outer", [nullcontext, transaction.atomic])


@pytest.fixture(autouse=True)
def _fresh():
    gc.disable()
    Order.objects.update(paid=0)
    yield
    connections.close_all()
    client.delete("a", "b", "order:1")


def lock(key="a", **settings):
    return cache_lock(key, **{"atomic": True, **PATIENT, **settings})


def write():
    Order.objects.update(paid=1)


def committed():
    return database.execute("SELECT paid FROM orders")[0][0]


def freed(*keys):
    return eventually(lambda: not client.exists(*keys))


def fail(*_):
    raise ZeroDivisionError


def sql(text):
    with connection.cursor() as cursor:
        cursor.execute(text)


def in_thread(work):
    def run():
        try:
            return work()
        finally:
            connections.close_all()

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(run).result(PATIENCE)


@owning_and_joining
def test_lock_ends_after_the_commit_and_before_callbacks(outer, caplog):
    seen = []
    with outer():
        with lock() as guard:
            write()
            transaction.on_commit(lambda: seen.append((committed(), client.exists("a"))))
        assert guard.is_valid() == client.exists("a") == (outer is transaction.atomic)
    assert seen == [(1, 0)]
    assert not caplog.text


def test_lease_is_renewed_until_the_commit():
    with transaction.atomic():
        with cache_lock("a", atomic=True) as guard:
            pass
        eventually(renewed(guard))


def break_commit():
    sql("CREATE TEMP TABLE twice (n int UNIQUE DEFERRABLE INITIALLY DEFERRED); INSERT INTO twice VALUES (1), (1)")


@pytest.mark.parametrize("outer", [lambda: lock("b"), transaction.atomic])
@pytest.mark.parametrize(
    ("end", "error"),
    [
        (fail, ZeroDivisionError),
        (break_commit, IntegrityError),
        (lambda: sql("SELECT nothing"), Error),
        (lambda: transaction.set_rollback(True), None),
        (connections.close_all, None),
    ],
)
def test_each_rollback_frees_the_lock(outer, end, error):
    with pytest.raises(error) if error else nullcontext() as _error, outer() as _outer:
        with lock() as _guard:
            write()
        end()
    assert not client.exists("a", "b")
    assert not committed()


@pytest.mark.parametrize("outer", [nullcontext, transaction.atomic], ids=["transaction", "savepoint"])
def test_lock_is_free_as_soon_as_a_rollback_returns(outer):
    with outer():
        for _ in range(40):
            with pytest.raises(ZeroDivisionError), transaction.atomic():
                with_cache_lock(keys=["a", "b"], atomic=True, blocking=False, expiry=LONG_LEASE)(write)()
                fail()
            assert not client.exists("a", "b")


@pytest.mark.parametrize("has_failed", [False, True])
def test_owning_block_outlasts_what_an_orm_cache_adds_to_atomic(monkeypatch, has_failed):
    """django-cacheops registers a callback in `__enter__`, and django-cachalot works in `__exit__`."""
    enter, leave, seen = transaction.Atomic.__enter__, transaction.Atomic.__exit__, []

    def note(step):
        seen.append((step, client.exists("a", "b")))

    def entering(block):
        enter(block)
        if not connection.savepoint_ids:
            transaction.on_commit(lambda: note("cacheops"))

    def leaving(block, *error):
        leave(block, *error)
        if not connection.in_atomic_block:
            note("cachalot")
            if has_failed:
                fail()

    monkeypatch.setattr(transaction.Atomic, "__enter__", entering)
    monkeypatch.setattr(transaction.Atomic, "__exit__", leaving)
    with pytest.raises(ZeroDivisionError) if has_failed else nullcontext(), lock():
        transaction.on_commit(fail, robust=True)
        transaction.on_commit(lambda: note("first"))
        with lock("b"):
            transaction.on_commit(lambda: note("second"))
    assert seen == [("cacheops", 2), ("cachalot", 2), ("first", 0), ("second", 0)]


def test_failed_commit_runs_no_callback_then_or_later():
    with pytest.raises(IntegrityError), lock():
        transaction.on_commit(fail)
        break_commit()
    with lock():
        pass


@pytest.mark.parametrize("package", ["cachalot", "cacheops"])
def test_only_joining_beside_an_orm_cache_warns_once(package, monkeypatch, tmp_path, caplog):
    (tmp_path / package).mkdir()
    (tmp_path / package / "__init__.py").touch()
    monkeypatch.syspath_prepend(tmp_path)
    with django.test.override_settings(INSTALLED_APPS=[package]):
        with lock(), transaction.atomic(), lock("b"):
            pass
        assert not caplog.text
        with transaction.atomic(), lock(), lock("b"):
            pass
    assert caplog.text.count(f"django-{package}") == 1


def test_savepoint_rollback_ends_only_its_own_acquisitions():
    with transaction.atomic():
        with lock() as first:
            pass
        with pytest.raises(ZeroDivisionError) as _error, transaction.atomic():
            with lock() as _again, lock("b") as _other:
                write()
            fail()
        assert not client.exists("b")
        with pytest.raises(ZeroDivisionError), lock("b"):
            fail()
        assert not client.exists("b")
        assert first.is_valid()
    assert not client.exists("a")


def test_earlier_callback_that_raises_does_not_keep_the_lock():
    with pytest.raises(ZeroDivisionError) as _error, transaction.atomic():
        transaction.on_commit(fail)
        with lock() as _guard:
            write()
    assert (committed(), client.exists("a")) == (1, 0)


def test_eager_task_that_was_queued_earlier_gets_the_lock():
    app = celery.Celery(broker="memory://", task_always_eager=True)
    task = app.task(with_cache_lock("a", blocking=False)(write))
    with transaction.atomic():
        transaction.on_commit(task.delay)
        with lock():
            pass
    assert committed()


def test_one_key_lasts_for_two_databases():
    with transaction.atomic("other"):
        with transaction.atomic():
            for alias in (True, True, "other"):
                with lock(atomic=alias):
                    pass
        assert client.exists("a")
    assert not client.exists("a")


def test_lock_ends_with_its_block_in_a_test_case():
    class Case(django.test.TestCase):
        def test(self):
            with self.captureOnCommitCallbacks() as callbacks, transaction.atomic():
                with lock() as _guard:
                    transaction.on_commit(fail)
                assert not client.exists("a")
            assert callbacks == [fail]

    result = unittest.TestSuite([Case("test")]).run(unittest.TestResult())
    assert (result.testsRun, result.errors, result.failures) == (1, [], [])


@owning_and_joining
def test_loss_of_any_key_rolls_back_even_if_it_is_caught(outer):
    @with_cache_lock(keys=["a", "b"], atomic=True, **PATIENT)
    def transfer(lost):
        write()
        return client.delete(lost)

    with outer(), pytest.raises(LockLost, match=r"b. is no longer"):
        transfer("b")
    assert (committed(), client.exists("a")) == (0, 0)
    with outer():
        assert transfer("neither") == 0
    assert (committed(), client.exists("a", "b")) == (1, 0)


def test_owning_block_checks_the_locks_that_joined():
    with pytest.raises(LockLost, match=r"b. is no longer"), lock():
        with lock("b"):
            write()
        client.delete("b")
    assert (committed(), client.exists("a")) == (0, 0)


def test_loss_after_a_joined_block_is_logged(caplog):
    with transaction.atomic():
        with lock():
            write()
        client.delete("a")
    assert committed()
    assert '"a" was lost, but its transaction has committed' in caplog.text


def test_local_lease_decides_in_an_outage():
    server = Server()
    try:
        with django.test.override_settings(CACHES={"default": {**CACHE, "LOCK_SERVER": server.url}}), lock():
            write()
            server.kill()
    finally:
        server.end()
    assert committed()


@pytest.mark.parametrize("cause", ["signal", "network"])
@pytest.mark.parametrize("outer", [nullcontext, transaction.atomic, lambda: lock("b")])
def test_lease_runs_out_if_commit_gets_no_answer(outer, cause, caplog):
    sql("""
        CREATE TEMP TABLE slow (n int);
        CREATE FUNCTION pg_temp.wait() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER wait AFTER INSERT ON slow INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION pg_temp.wait()
    """)

    def interrupt(descriptor):
        eventually(lambda: gate.execute("SELECT 1 FROM pg_locks WHERE NOT granted").fetchall())
        if cause == "signal":
            os.kill(os.getpid(), signal.SIGUSR1)
        else:
            with socket.socket(fileno=os.dup(descriptor)) as link:
                link.shutdown(socket.SHUT_RDWR)

    signal.signal(signal.SIGUSR1, fail)
    with database.connect() as gate, ThreadPoolExecutor(1) as pool:
        gate.execute("SELECT pg_advisory_lock(1)")
        pool.submit(interrupt, connection.connection.fileno())
        with pytest.raises((Error, ZeroDivisionError)), outer(), lock() as guard:
            write()
            sql("INSERT INTO slow VALUES (1)")
        # As at the end of a request.
        connection.close_if_unusable_or_obsolete()
        assert not committed()
    eventually(committed)
    assert client.get("a").decode() == guard.value
    assert '"a" stays held until it expires' in caplog.text


def test_only_joining_reads_an_old_snapshot_and_warns_once(caplog):
    orders = Order.objects.using("snapshot")
    with lock(atomic="snapshot"):
        assert not caplog.text
    with transaction.atomic("snapshot"):
        orders.get()
        write()
        for _ in range(2):
            with lock(atomic="snapshot"):
                assert orders.get().paid == 0
    with lock(atomic="snapshot"):
        assert orders.get().paid == 1
    assert caplog.text.count("REPEATABLE READ") == 1


def test_deadlock_with_a_row_ends_after_block_time():
    with ThreadPoolExecutor(1) as pool, pytest.raises(BlockTimeExceedError), transaction.atomic():
        Order.objects.update(paid=2)
        pool.submit(in_thread, with_cache_lock("a", atomic=True, **PATIENT)(write))
        eventually(lambda: client.exists("a"))
        lock(block_time=0.1)
    assert committed() == 1


def test_plain_lock_on_a_key_of_the_transaction_fails_at_once():
    with transaction.atomic():
        with lock():
            pass
        with pytest.raises(MutexLockError, match="wait for itself"):
            lock(atomic=False)
    lock(atomic=False).release()


def test_call_without_with_warns():
    with pytest.warns(UserWarning, match="holds no lock") as warnings:
        lock()
    assert warnings[0].filename == __file__
    assert freed("a")


def test_remedies_keep_the_database():
    with pytest.warns(UserWarning, match='atomic="other"'):
        lock(atomic="other")
    with pytest.raises(TypeError, match='atomic="other"'):
        lock("b", atomic="other")(write)
    assert freed("a", "b")


def test_use_as_a_decorator_names_the_remedy():
    with pytest.raises(TypeError, match="@with_cache_lock") as _error:
        lock()(write)
    assert not client.exists("a")


def test_key_that_a_mutex_would_refuse_warns():
    with pytest.warns(UserWarning, match="same in every process"), cache_lock(None, atomic=True):
        assert client.exists("None")


def test_key_with_an_address_is_refused():
    with pytest.warns(UserWarning, match="same in every process"), pytest.raises(TypeError, match="address"):
        cache_lock(object(), atomic=True)


def test_second_entry_leaves_the_first_its_lock():
    block = lock()
    with block, pytest.raises(MutexLockError, match="another block"), block:
        pass


@pytest.mark.parametrize("setting", [{"min_hold": 1}, {"on_lost": "log"}, {"atomic": "typo"}, {"atomic": 0}])
def test_bad_settings_are_refused(setting):
    with pytest.raises((MutexConfigError, TypeError), match=next(iter(setting))) as _error, lock(**setting):
        pass
    assert not client.exists("a")


@owning_and_joining
def test_manual_commits_are_refused(outer):
    transaction.set_autocommit(False)
    with outer(), pytest.raises(MutexConfigError, match="manual commits") as _error, lock():
        pass
    assert not client.exists("a")


def test_missing_attribute_of_django_is_named(monkeypatch):
    monkeypatch.delattr(transaction.Atomic, "_from_testcase", raising=False)
    block = transaction.atomic()
    vars(block).pop("_from_testcase", None)
    with block, pytest.raises(MutexConfigError, match=r"_from_testcase.*upgrade"), lock():
        pass
    assert not client.exists("a")


def test_async_mistakes_name_the_remedy_and_leave_no_lock():
    async def main():
        for form, remedy in [(False, "acache_lock"), (True, "sync_to_async")]:
            with pytest.raises(TypeError, match=remedy) as _error:
                async with lock(atomic=form):
                    pass
            assert not client.exists("a")
        with pytest.raises(SynchronousOnlyOperation), lock():
            pass
        with lock(atomic=False, blocking=False), pytest.raises(TypeError, match="sync_to_async"):
            acache_lock("a", atomic=True)
        await sync_to_async(with_cache_lock("a", atomic=True)(write))()
        await sync_to_async(connections.close_all)()

    with pytest.raises(TypeError, match="sync_to_async"):
        with_cache_lock("a", atomic=True)(main)
    asyncio.run(main())
    assert committed()


def test_acache_lock_excludes_tasks_and_cache_lock():
    async def work(inside):
        async with acache_lock("a", **PATIENT):
            inside.append(1)
            with pytest.raises(MutexLockError):
                await asyncio.to_thread(cache_lock, "a", blocking=False)
            assert inside == [1]
            inside.clear()

    async def main():
        await asyncio.gather(*map(work, [[]] * 20))

    asyncio.run(main())


mishaps = pytest.mark.parametrize(("mishap", "error"), [(client.delete, LockLost), (fail, ZeroDivisionError)])


@mishaps
@owning_and_joining
def test_first_recipe_rolls_back(outer, mishap, error):
    deposit, order = recipe("Updating a balance")["deposit"], Order(pk=1)
    deposit(order, 5)
    order.save = lambda: (Order.save(order), mishap("order:1"))
    with outer(), pytest.raises(error):
        deposit(order, 7)
    names = recipe("Locking a function")
    names["print"] = lambda _: mishap("report")
    with pytest.raises(error):
        names["build_report"]()
    assert (committed(), client.exists("order:1", "report")) == (5, 0)


@pytest.mark.parametrize(
    ("mishap", "error"),
    # Django cancels an async view when its client disconnects.
    [*mishaps.args[1], (lambda _: asyncio.current_task().cancel(), asyncio.CancelledError)],
)
def test_async_recipe_frees_its_lock(mishap, error):
    async def upload():
        assert client.exists("report")
        mishap("report")
        await asyncio.sleep(0)

    with pytest.raises(error):
        asyncio.run(recipe("Async views")["publish"](SimpleNamespace(upload=upload)))
    assert not client.exists("report")


@mishaps
def test_flight_recipe_keeps_no_failed_or_old_value(mishap, error):
    names = recipe("Computing a value once")
    amount_paid, order = names["amount_paid"], Order(pk=1)
    amount_paid.invalidate(order)
    with pytest.raises(error):
        amount_paid(SimpleNamespace(pk=1, paid=9, refresh_from_db=lambda: mishap("paid:1:single-flight")))
    with transaction.atomic():
        names["save_order"](Order(pk=1, paid=3))
        assert in_thread(lambda: amount_paid(order)) == 0
    assert amount_paid(order) == 3


def test_tenants_have_their_own_results():
    plan = cache_single_flight(lambda *_: "plan", ttl=LONG_LEASE)(lambda value: value)

    def main():
        for name in "ab":
            tenant.set(name)
            cache.set("plan", "cached")
            assert plan(name) == name
        plan.invalidate(None)
        assert plan("new") == "new"
        tenant.set("a")
        assert plan("new") == "a"

    in_thread(main)


def test_single_flight_through_the_client_of_a_cache_with_tenants_is_refused():
    def main():
        tenant.set("a")
        for call in (
            single_flight(cache_client(), "raw plan")(lambda: pytest.fail("it ran")),
            lambda: RedisMutex(cache_client()).get_or_compute("raw plan", pytest.fail),
        ):
            with pytest.raises(MutexConfigError, match=r"KEY_FUNCTION.*cache_single_flight.*raw_keys=True"):
                call()
        assert single_flight(cache_client(raw_keys=True), "raw plan")(lambda: 1)() == 1

    in_thread(main)


@pytest.mark.parametrize("kind", ["url", "client", "fakeredis"])
def test_lock_server_serves_a_cache_without_redis(kind):
    observer = fakeredis.FakeRedis() if kind == "fakeredis" else client
    caches = recipe("A cache without Redis", "integrations/django.md")["CACHES"]
    caches["default"]["LOCK_SERVER"] = URL if kind == "url" else observer

    async def main():
        async with acache_lock("a"):
            assert observer.exists(":1:a")

    with django.test.override_settings(CACHES=caches):
        with lock(), lock(), RedisMutex(cache_client(raw_keys=True)).acquire("b"):
            cache.clear()
            assert observer.exists(":1:a", "b") == 2
        assert cache_single_flight(kind)(lambda: observer.exists(f":1:{kind}:single-flight"))()
        with pytest.raises((MutexConfigError, TypeError)) if kind == "fakeredis" else nullcontext():
            asyncio.run(main())


@owning_and_joining
def test_commit_extends_a_lease_past_its_half(outer, monkeypatch):
    commit = connection.commit

    def slow_commit():
        eventually(lambda: client.ttl("a") > 800)
        commit()

    monkeypatch.setattr(connection, "commit", slow_commit)
    with outer(), lock(renew=False, expiry=900) as guard:
        write()
        guard.extend(200)
    assert committed() == 1 and freed("a")


def test_commit_checks_many_keys_in_a_few_round_trips():
    names = [f"many:{number}" for number in range(200)]

    def count_reads(**settings):
        locked = with_cache_lock(keys=lambda: names, **PATIENT, **settings)(write)
        locked()
        before = reads(client)
        locked()
        return reads(client) - before

    assert count_reads(atomic=True) < count_reads() + 20


@pytest.mark.parametrize("deleted", [0, 199])
def test_one_deleted_key_of_many_prevents_the_commit(deleted):
    @with_cache_lock(keys=lambda: [f"many:{number}" for number in range(200)], atomic=True, **PATIENT)
    def lose():
        write()
        assert client.delete(f"many:{deleted}") == 1

    with pytest.raises(LockLost, match=f"many:{deleted}"):
        lose()
    assert committed() == 0


def test_locks_of_one_transaction_take_linear_work():
    def lock_rows(count):
        with lock():
            for number in range(count):
                with lock(f"row:{number}"):
                    pass

    lock_rows(1)
    assert python_calls(lambda: lock_rows(400)) < ABOUT_TENFOLD * python_calls(lambda: lock_rows(40))
