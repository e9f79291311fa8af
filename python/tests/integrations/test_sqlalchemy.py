"""`transaction_lock` on PostgreSQL. The tests keep their guards and turn the garbage collector off,
so that only the session can have released a lock."""

# ruff: noqa: F811

import asyncio
import contextlib
import gc
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from traceback import extract_stack

import pytest
from sqlalchemy import event, select, text
from sqlalchemy.exc import DBAPIError, IntegrityError, InvalidRequestError
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker
from sqlalchemy.orm import Session, SessionTransaction, scoped_session, sessionmaker
from sqlalchemy.util import await_only

import redismutex.sqlalchemy
from redismutex import (
    BlockTimeExceedError,
    LockLost,
    MutexConfigError,
    MutexLockError,
    RedisMutex,
    aio,
    single_flight,
)
from redismutex._borrowed import sqlalchemy as borrowed
from redismutex._mutex.blocking_inner import BlockingInner
from redismutex.sqlalchemy import transaction_lock
from support.accounts import Account, balance
from support.documents import example
from support.processes import run_script
from support.relay import Relay
from support.sqlalchemy_sessions import (  # noqa: F401 (fixtures)
    INCREMENT,
    account,
    blocking_only,
    database,
    deposit,
    kind,
    mutex,
    open_session,
    session,
    sync_session,
)
from support.waiting import PATIENCE, PATIENT, done, eventually, eventually_async

WAITING = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
async_only = pytest.mark.parametrize("kind", ["asyncpg", "psycopg"])


@contextlib.contextmanager
def stalled_commit(database):
    """A deposit's COMMIT waits in this block, to learn whether its balance is unique."""
    with database.connect(autocommit=False) as rival:
        rival.execute("INSERT INTO account VALUES (2, 1)")
        yield
        rival.rollback()


def assert_left_to_expire(guard, conn, caplog):
    assert conn.get(guard.key).decode() == guard.value and conn.pttl(guard.key) > 0
    assert "COMMIT got no answer" in caplog.text


async def test_each_end_of_a_transaction_releases(session, mutex, key, conn, database):
    for end in (session.commit, session.rollback, session.close, session.invalidate):
        for begin in (deposit, transaction_lock):
            guard = await done(begin(session, mutex, key))
            assert conn.exists(key)
            await done(end())
            assert not conn.exists(key) and not guard.is_valid()
    assert balance(database) == 1


async def test_scoped_session(kind, session, mutex, key, conn):
    if kind == "blocking":
        scoped = scoped_session(sessionmaker(session.bind))
    else:
        scoped = async_scoped_session(async_sessionmaker(session.bind), asyncio.current_task)
    guard = await deposit(scoped, mutex, key)
    assert conn.exists(key)
    await done(scoped.remove())
    assert not conn.exists(guard.key)


async def test_loss_prevents_each_commit_also_of_the_pools_next_user(session, mutex, key, conn, database):
    await deposit(session, mutex, key)
    conn.delete(key)
    for _ in range(2):
        with pytest.raises(LockLost):
            await done(session.commit())
    await done(session.close())
    await done(session.execute(select(1)))
    await done(session.commit())
    assert balance(database) == 0


async def test_loss_during_the_last_flush(session, mutex, key, conn, database):
    await done(transaction_lock(session, mutex, key))
    (await done(session.get(Account, 1))).balance = 5
    event.listen(sync_session(session), "after_flush", lambda *_: conn.delete(key))
    with pytest.raises(LockLost):
        await done(session.commit())
    assert balance(database) == 0


async def test_loss_after_the_check_is_only_logged(session, mutex, key, conn, database, caplog):
    event.listen(getattr(session.bind, "sync_engine", session.bind), "commit", lambda _: conn.delete(key))
    await deposit(session, mutex, key)
    await done(session.commit())
    assert balance(database) == 1 and "its transaction has committed" in caplog.text


async def test_guard_that_was_released_early_prevents_the_commit(session, mutex, key):
    await done((await deposit(session, mutex, key)).release())
    with pytest.raises(LockLost):
        await done(session.commit())


@blocking_only
async def test_lease_decides_in_an_outage(session, own_server, key, database):
    server = own_server()
    await deposit(session, RedisMutex(server.url, expiry=60, wait_for_release=False), key)
    server.kill()
    session.commit()
    assert balance(database) == 1


@blocking_only
async def test_lease_that_ends_during_the_check_of_a_later_lock(session, server, key, database):
    class SlowInner(BlockingInner):
        def call(self, call, *settings):
            if type(call).__name__ == "InspectOwned":
                with contextlib.suppress(LockLost):
                    first.extend(0.05)
                eventually(lambda: not first.is_valid())
            return super().call(call, *settings)

    class SlowMutex(RedisMutex):
        _mutex_inner_class = SlowInner

    first = await deposit(session, RedisMutex(server.url, **PATIENT), key)
    # Its own timeout gives this mutex another connection, and so a later request.
    transaction_lock(session, SlowMutex(server.url, renew=True, reply_timeout=29, **PATIENT), f"{key}:later")
    with pytest.raises(LockLost):
        session.commit()
    assert balance(database) == 0


async def test_savepoints_end_nothing(session, mutex, key, conn, database):
    for end in ("rollback", "commit"):
        savepoint = await done(session.begin_nested())
        guard = await deposit(session, mutex, key)
        await done(getattr(savepoint, end)())
        assert conn.exists(key)
    await done(session.begin_nested())
    await done(session.commit())
    assert not conn.exists(guard.key) and balance(database) == 1


async def test_same_key_again(session, mutex, key):
    guard = await deposit(session, mutex, key)
    assert await deposit(session, type(mutex)(mutex.redis, prefix=key[:3]), key[3:].encode()) is guard
    with pytest.raises(MutexLockError, match="itself"):
        await done(mutex.acquire(key))
    await done(session.commit())
    await done((await done(mutex.acquire(key))).release())


async def test_read_lock_does_not_pass_for_the_write_lock(session, mutex, key, conn):
    guard = await done(transaction_lock(session, mutex, key, shared=True))
    with pytest.raises(MutexLockError, match="itself"):
        await done(transaction_lock(session, mutex, key))
    await done(session.commit())
    assert not conn.exists(guard.key)


@blocking_only
async def test_release_precedes_the_programs_listeners(session, mutex, key, conn, database):
    sessions, seen = sessionmaker(session.bind), []
    event.listen(sessions, "after_commit", lambda _: seen.append((conn.exists(key), balance(database))))
    with sessions.begin() as own:
        await deposit(own, mutex, key)
    assert seen == [(0, 1)]


async def test_refused_commit_keeps_the_lock_until_the_rollback(session, mutex, key, conn):
    guard = await deposit(session, mutex, key)
    session.add(Account(id=2, balance=1))
    with pytest.raises(IntegrityError):
        await done(session.commit())
    assert conn.exists(key)
    await done(session.rollback())
    assert not conn.exists(guard.key)


@async_only
@pytest.mark.parametrize("during", ["query", "commit", "shielded commit"])
async def test_cancellation(during, session, mutex, key, conn, database, caplog):
    guards = []

    async def work():
        async with async_sessionmaker(session.bind).begin() as own:
            await own.execute(select(1))
            guards.append(await deposit(own, mutex, key))
            if during == "query":
                await own.execute(text("SET CONSTRAINTS ALL IMMEDIATE"))
            elif during == "commit":
                await own.commit()

    with stalled_commit(database):
        task = asyncio.create_task(work())
        await eventually_async(lambda: database.execute(WAITING))
        task.cancel()
        # SQLAlchemy 2.1 passes the cancellation on only after a shielded commit has ended.
        await asyncio.wait([task], timeout=0.1 if during == "shielded commit" else PATIENCE)
        assert conn.exists(key) == (during != "query")
    with pytest.raises(asyncio.CancelledError):
        await task
    if during == "commit":
        assert_left_to_expire(guards[0], conn, caplog)
    else:
        await eventually_async(lambda: not conn.exists(key) and not session.bind.pool.checkedout())
        assert balance(database) == (during != "query")


@blocking_only
@pytest.mark.parametrize("error", [SystemExit, TimeoutError])
async def test_signal_during_commit(error, session, mutex, key, conn, database, caplog):
    def interrupt(*_):
        raise error

    def send():
        eventually(lambda: database.execute(WAITING))
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    previous = signal.signal(signal.SIGUSR1, interrupt)
    try:
        with stalled_commit(database), ThreadPoolExecutor() as pool:
            guard = await deposit(session, mutex, key)
            pool.submit(send)
            with pytest.raises(error):
                session.commit()
    finally:
        signal.signal(signal.SIGUSR1, previous)
    session.invalidate()
    assert_left_to_expire(guard, conn, caplog)


async def test_commit_that_lands_after_its_connection_broke(kind, mutex, key, conn, database, caplog):
    with Relay(database.port) as relay:
        async with open_session(kind, database, connect_args={"port": relay.port}) as session:
            guard = await deposit(session, mutex, key)
            relay.hold_next(b"COMMIT", closes=True)
            with pytest.raises(DBAPIError):
                await done(session.commit())
        assert balance(database) == 0
        relay.deliver()
        assert balance(database) == 1
    assert_left_to_expire(guard, conn, caplog)


async def test_repeatable_read_warns_once_of_a_late_lock(kind, mutex, key, database, caplog):
    async with open_session(kind, database, isolation_level="REPEATABLE READ") as session:
        await done(session.begin())
        for number, warnings in enumerate([0, 1, 1]):
            await deposit(session, mutex, f"{key}:{number}")
            assert caplog.text.count("REPEATABLE READ") == warnings


@blocking_only
def test_block_time_ends_a_deadlock_with_a_row(session, mutex, key, database):
    def rival():
        with Session(session.bind) as other, other.begin():
            transaction_lock(other, mutex, key)
            other.execute(INCREMENT)

    with ThreadPoolExecutor() as pool, pytest.raises(BlockTimeExceedError), session.begin():
        session.execute(INCREMENT)
        pool.submit(rival)
        eventually(lambda: database.execute(WAITING))
        transaction_lock(session, mutex, key, block_time=0.2)
    assert balance(database) == 1


@blocking_only
@pytest.mark.usefixtures("no_dropped_guard")
def test_recipe_refreshes_an_object_that_was_loaded_before_the_lock(session, mutex, server, database):
    names = {"Account": Account}
    exec(example("integrations/sqlalchemy.md", "Usage").replace("redis://localhost:6379/1", server.url), names)
    session.expire_on_commit = False
    with session.begin():
        stale = session.get(Account, 1)
        database.execute("UPDATE account SET balance = 10")
        transaction_lock(session, mutex, "account:1")
        assert session.scalar(select(Account)).balance == 10
    names["deposit"](session, 1)
    assert stale.balance == balance(database) == 11


async def test_begin_must_come_first(session, mutex, key):
    await done(transaction_lock(session, mutex, key))
    assert session.bind.pool.checkedout() == 0
    with pytest.raises(InvalidRequestError, match="already begun"):
        await done(session.begin())


@blocking_only
async def test_abandoned_session_waits_for_the_collector(session, mutex, key, conn):
    await deposit(Session(session.bind), mutex, key)
    assert conn.exists(key)
    gc.collect()
    eventually(lambda: not conn.exists(key))
    assert session.bind.pool.checkedout() == 0


@blocking_only
async def test_session_in_an_outer_transaction_releases_at_its_own_commit(session, mutex, key, conn, database):
    with session.bind.begin() as outer, Session(outer, join_transaction_mode="create_savepoint") as inner:
        guard = await deposit(inner, mutex, key)
        inner.commit()
        assert not conn.exists(guard.key) and balance(database) == 0


async def test_refusals(kind, session, mutex, key, conn):
    for settings in ({"min_hold": 1}, {"on_lost": "log"}):
        with pytest.raises(MutexConfigError, match=next(iter(settings))):
            transaction_lock(session, type(mutex)(mutex.redis, **settings), key)
    with pytest.raises(TypeError, match="a Session needs"):
        transaction_lock(session, (aio.RedisMutex if kind == "blocking" else RedisMutex)(mutex.redis), key)
    for wrong in (sessionmaker(), session.bind):
        with pytest.raises(TypeError, match=f"not this {type(wrong).__name__}"):
            transaction_lock(wrong, mutex, key)
    assert not conn.exists(key) and not session.in_transaction()


@blocking_only
def test_single_flight_is_invalidated_after_the_commit(session, server, key, database):
    cached = single_flight(server.url, key, ttl=60)(lambda: balance(database))
    with session.begin():
        session.execute(INCREMENT)
        cached.invalidate()
        assert cached() == 0
    assert cached() == 0
    cached.invalidate()
    assert cached() == 1


def test_sqlalchemy_and_greenlet_are_optional():
    ended = run_script(
        "import sys, redismutex.aio; assert 'sqlalchemy' not in sys.modules\n"
        "sys.modules['greenlet'] = None; import redismutex.sqlalchemy"
    )
    assert ended.returncode == 0, ended.stderr


@pytest.mark.parametrize("name", ["before_flush", "after_flush", "after_flush_postexec"])
async def test_savepoint_in_a_flush_listener(name, session, mutex, key, database):
    def audit(own, *_):
        with own.begin_nested():
            own.execute(text("INSERT INTO account VALUES (2, 100)"))

    event.listen(sync_session(session), name, audit, once=True)
    await done(transaction_lock(session, mutex, key))
    (await done(session.get(Account, 1))).balance = 5
    await done(session.commit())
    assert database.execute("SELECT balance FROM account ORDER BY id") == [(5,), (100,)]


@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize("target", ["class", "session", "session that has locked"])
@pytest.mark.parametrize("name", ["before_commit", "before_flush", "after_flush", "after_flush_postexec"])
async def test_lock_that_a_listener_takes_during_the_commit(
    name, target, is_lost, session, mutex, key, conn, database
):
    def lock(*_):
        locking = transaction_lock(session, mutex, key)
        if isinstance(session, AsyncSession):
            await_only(locking)
        if is_lost:
            conn.delete(key)

    if target == "session that has locked":
        await done(transaction_lock(session, mutex, f"{key}:earlier"))
    (await done(session.get(Account, 1))).balance = 5
    listened = Session if target == "class" else sync_session(session)
    event.listen(listened, name, lock)
    try:
        with pytest.raises(LockLost) if is_lost else contextlib.nullcontext():
            await done(session.commit())
    finally:
        event.remove(listened, name, lock)
    await done(session.close())
    assert balance(database) == (0 if is_lost else 5) and not conn.exists(key)


async def test_loss_during_a_flush_that_a_listener_has_caused(session, mutex, key, conn, database):
    steps = iter([lambda own: own.add(Account(id=2, balance=100)), lambda _: conn.delete(key)])
    event.listen(sync_session(session), "after_flush_postexec", lambda own, _: next(steps)(own))
    await done(transaction_lock(session, mutex, key))
    (await done(session.get(Account, 1))).balance = 5
    with pytest.raises(LockLost):
        await done(session.commit())
    assert balance(database) == 0


@pytest.mark.parametrize("in_savepoint", [False, True])
@pytest.mark.parametrize("locks", ["never", "earlier", "now"])
@pytest.mark.parametrize("name", ["before_flush", "after_flush", "after_flush_postexec"])
async def test_flush_listener_may_add_a_commit_listener(name, locks, in_savepoint, session, mutex, key, database):
    def add_listener(own, *_):
        event.listen(own, "before_commit", lambda _: None)

    if locks != "never":
        await done(transaction_lock(session, mutex, key))
    if locks == "earlier":
        await done(session.commit())
    event.listen(sync_session(session), name, add_listener)
    savepoint = await done(session.begin_nested()) if in_savepoint else None
    (await done(session.get(Account, 1))).balance = 5
    if savepoint is not None:
        await done(savepoint.commit())
    await done(session.commit())
    assert balance(database) == 5


@pytest.mark.parametrize("has_locked", [False, True])
async def test_session_without_a_lock_is_left_alone(has_locked, session, mutex, key):
    def listener(_):
        pass

    own = sync_session(session)
    event.listen(own, "before_commit", listener)
    attributes, flushers = set(vars(own)), []
    if has_locked:
        await deposit(session, mutex, key)
        await done(session.commit())
    event.listen(own, "before_flush", lambda *_: flushers.extend(frame.filename for frame in extract_stack()))
    (await done(session.get(Account, 1))).balance = 5
    await done(session.commit())
    assert flushers and redismutex.sqlalchemy.__file__ not in flushers
    assert len(own.dispatch.before_commit.listeners) == 1
    assert not any(map(callable, (vars(own)[name] for name in vars(own).keys() - attributes)))


@blocking_only
@pytest.mark.parametrize("name", ["before_commit", "before_flush"])
def test_lock_of_a_listener_is_checked_when_no_row_is_flushed(name, session, mutex, key, conn, database):
    def lock(own, *_):
        transaction_lock(own, mutex, key)
        conn.delete(key)

    session.execute(INCREMENT)
    account = session.get(Account, 1)
    if name == "before_flush":
        account.balance = account.balance
    event.listen(session, name, lock)
    with pytest.raises(LockLost):
        session.commit()
    assert balance(database) == 0


async def test_loss_prevents_the_commit_of_a_savepoint_but_no_flush(session, mutex, key, conn):
    await deposit(session, mutex, key)
    conn.delete(key)
    await done(session.flush())
    savepoint = await done(session.begin_nested())
    with pytest.raises(LockLost):
        await done(savepoint.commit())
    await done(session.rollback())


@pytest.mark.parametrize("commit", [Session.commit, lambda own: own.begin_nested().commit()], ids=["all", "nested"])
async def test_loss_prevents_a_commit_in_a_flush_listener(commit, session, mutex, key, conn, database):
    await deposit(session, mutex, key)
    conn.delete(key)
    session.add(Account(id=2, balance=100))
    event.listen(sync_session(session), "before_flush", lambda own, *_: commit(own))
    with pytest.raises(LockLost):
        await done(session.flush())
    assert balance(database) == 0


@blocking_only
def test_trial_of_a_commit_is_hidden_from_listeners(session, mutex, key):
    seen = []

    def note(one, *_):
        seen.append(one)

    names = "before_commit", "after_transaction_create"
    borrowed._asks_if_clean.cache_clear()
    for name in names:
        event.listen(Session, name, note)
    try:
        transaction_lock(session, mutex, key)
        session.commit()
    finally:
        for name in names:
            event.remove(Session, name, note)
    assert set(seen) == {session}


@blocking_only
@pytest.mark.parametrize("prepare", [None, lambda self: None], ids=["no method", "no question"])
def test_sqlalchemy_whose_commit_cannot_be_checked_is_refused(session, mutex, key, conn, monkeypatch, prepare):
    monkeypatch.setattr(SessionTransaction, "_prepare_impl", prepare)
    with pytest.raises(MutexConfigError, match="upgrade redismutex"):
        transaction_lock(session, mutex, key)
    assert not conn.exists(key)


async def test_timeout_names_the_other_locks_of_the_transaction(session, mutex, conn, key):
    conn.set(f"{key}:busy", "another transaction")
    await deposit(session, mutex, key)
    for acquire in partial(transaction_lock, session, mutex), mutex.acquire:
        with pytest.raises(BlockTimeExceedError, match=f'still holds lock "{key}" until its commit.*acquire_all'):
            await done(acquire(f"{key}:busy", block_time=0.05))
    await done(session.commit())
    with pytest.raises(BlockTimeExceedError) as timeout:
        await done(transaction_lock(session, mutex, f"{key}:busy", block_time=0.05))
    assert "commit" not in str(timeout.value).replace(key, "")


@blocking_only
async def test_timeout_names_a_lock_that_the_session_took_in_another_thread(session, mutex, conn, key):
    conn.set(f"{key}:busy", "another transaction")
    await asyncio.to_thread(transaction_lock, session, mutex, key)
    with pytest.raises(BlockTimeExceedError, match=f'still holds lock "{key}" until its commit'):
        transaction_lock(session, mutex, f"{key}:busy", block_time=0.05)
