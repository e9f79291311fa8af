"""Which transactions of SQLAlchemy a plain lock waits for, and for how long."""

# ruff: noqa: F811

import asyncio
import contextvars
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from fastapi import Depends, FastAPI
from sqlalchemy import Column, ForeignKey, Integer, func, select, text, update
from sqlalchemy.orm import Session, declarative_base, relationship

from redismutex import Lock, RedisMutex, aio
from redismutex._holding.commits import watch
from support.accounts import Account
from support.processes import run_script
from support.sqlalchemy_sessions import (  # noqa: F401 (fixtures)
    INCREMENT,
    account,
    blocking_only,
    database,
    held,
    kind,
    mutex,
    open_session,
    patient,
    session,
    sync_session,
)
from support.waiting import LONG_LEASE, PATIENT, done

pytestmark = pytest.mark.usefixtures("patient")
READ = text("SELECT balance FROM account")


@pytest.mark.parametrize("has_middleware", [False, True])
async def test_lock_in_a_plain_dependency_waits_only_for_its_request(
    session, kind, has_middleware, server, database, key, conn
):
    app, seen = FastAPI(), []
    mutex = RedisMutex(server.url, **PATIENT)
    locked, has_written = asyncio.Event(), asyncio.Event()

    async def transaction():
        yield
        seen.append(conn.exists(key))
        await done(session.commit())
        seen.append(conn.exists(key))

    def lock():
        with mutex.acquire(key):
            yield

    async def let_the_other_request_write():
        locked.set()
        await has_written.wait()

    def plain_endpoint():
        session.execute(INCREMENT)

    async def async_endpoint():
        await session.execute(INCREMENT)

    steps = [Depends(transaction), Depends(lock), Depends(let_the_other_request_write)]
    app.get("/", dependencies=steps)(plain_endpoint if kind == "blocking" else async_endpoint)
    if has_middleware:
        app.middleware("http")(lambda request, call_next: call_next(request))

    async with open_session("blocking", database) as other:
        app.get("/other")(lambda: other.add(Account(id=2, balance=7)))
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://app") as client:
            request = asyncio.create_task(client.get("/"))
            await locked.wait()
            (await client.get("/other")).raise_for_status()
            has_written.set()
            (await request).raise_for_status()
    assert seen == [1, 0]


async def test_lock_waits_for_a_connection_that_the_session_gave_earlier(session, mutex, key, conn):
    connection = await done(session.connection())
    async with held(mutex.acquire(key)):
        await done(connection.execute(INCREMENT))
    assert conn.exists(key)
    await done(session.commit())
    assert not conn.exists(key)


@pytest.fixture
async def connection(session):
    connection = session.bind.connect()
    async with held(connection):
        yield connection


@pytest.mark.parametrize("end", ["commit", "rollback", "close"])
async def test_lock_waits_for_a_plain_connection(connection, end, mutex, key, conn):
    async with held(mutex.acquire(key)):
        await done(connection.execute(READ))
    assert not conn.exists(key)
    async with held(mutex.acquire(key)), held(connection.begin_nested()):
        await done(connection.exec_driver_sql(INCREMENT.text))
    assert conn.exists(key)
    await done(getattr(connection, end)())
    assert not conn.exists(key)


async def test_lock_does_not_wait_for_a_connection_with_autocommit(connection, mutex, key, conn):
    await done(connection.execution_options(isolation_level="AUTOCOMMIT"))
    async with held(mutex.acquire(key)):
        await done(connection.execute(INCREMENT))
    assert not conn.exists(key)


@blocking_only
@pytest.mark.parametrize("mode", ["create_savepoint", "conditional_savepoint"])
def test_session_of_a_test_suite_releases_at_its_own_commit(connection, mode, mutex, key, conn):
    with connection.begin(), Session(connection, join_transaction_mode=mode) as session:
        with mutex.acquire(key):
            session.get(Account, 1).balance += 1
            session.flush()
        assert conn.exists(key)
        session.commit()
        assert not conn.exists(key)


@blocking_only
def test_lock_waits_for_a_prepared_transaction(session, mutex, key, conn):
    with Session(session.bind, twophase=True) as two_phases:
        with mutex.acquire(key):
            two_phases.execute(INCREMENT)
            two_phases.prepare()
        assert conn.exists(key)
        two_phases.commit()
        assert not conn.exists(key)


@pytest.mark.parametrize("kind_of_lock", ["guard", "guards", "Lock"])
async def test_lock_from_another_task_waits_at_its_release(session, kind_of_lock, server, key, conn):
    """Before Python 3.12, `asyncio.wait_for` makes such a task."""
    mutex = aio.RedisMutex(server.url, **PATIENT)
    if kind_of_lock == "Lock":
        lock = aio.Lock(server.url, key, LONG_LEASE)
        await asyncio.ensure_future(lock.acquire())
    else:
        lock = await asyncio.ensure_future(
            mutex.acquire(key) if kind_of_lock == "guard" else mutex.acquire_all([key])
        )
    await done(session.execute(INCREMENT))
    await lock.release()
    assert conn.exists(key)
    await done(session.commit())
    async with aio.RedisMutex(server.url, **PATIENT).acquire(key):
        pass


@blocking_only
async def test_block_of_a_guard_from_another_task_covers_an_earlier_write(session, server, key, conn):
    guard = await asyncio.ensure_future(aio.RedisMutex(server.url, **PATIENT).acquire(key))
    session.execute(INCREMENT)
    async with guard:
        pass
    assert conn.exists(key)


def in_thread(function):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function).result()


@blocking_only
@pytest.mark.parametrize("elsewhere", [in_thread, lambda function: contextvars.copy_context().run(function)])
def test_lock_from_another_thread_or_context_waits(session, elsewhere, mutex, server, key, conn):
    lock = Lock(server.url, key, LONG_LEASE, thread_local=False)
    for acquire in lambda: mutex.acquire(key), lambda: lock.acquire() and lock:
        for statement, waits in (READ, False), (INCREMENT, True):
            acquired = elsewhere(acquire)
            session.execute(statement)
            acquired.release()
            assert conn.exists(key) == waits
        session.commit()
        assert not conn.exists(key)


@blocking_only
def test_lock_waits_for_its_session_if_a_pool_writes(session, mutex, key, conn):
    with mutex.acquire(key):
        session.execute(READ)
        in_thread(lambda: session.execute(INCREMENT))
    assert conn.exists(key)


@blocking_only
def test_lock_does_not_wait_for_the_session_of_another_thread(session, mutex, key, conn):
    with mutex.acquire(key):
        in_thread(lambda: session.execute(INCREMENT))
    assert not conn.exists(key)


async def test_lock_waits_for_a_select_that_writes(session, mutex, database, key, conn):
    database.execute(f"CREATE OR REPLACE FUNCTION deposit(int) RETURNS void LANGUAGE sql AS '{INCREMENT.text}'")
    for statement in (
        select(func.deposit(1)),
        select(func.deposit(Account.id)),
        select(update(Account).values(balance=1).returning(Account.id).cte()),
        text("CREATE TABLE report (n int)"),
    ):
        async with held(mutex.acquire(key)):
            await done(session.execute(statement))
        assert conn.exists(key), str(statement)
        await done(session.rollback())
    async with held(mutex.acquire(key)):
        await done(session.execute(select(func.count(), func.max(Account.id)).where(Account.id.in_([1, 2]))))
    assert not conn.exists(key)


Base = declarative_base()


class Show(Base):
    __table__ = Account.__table__.to_metadata(Base.metadata)
    tickets = relationship("Ticket")


class Ticket(Base):
    __tablename__ = "ticket"
    id = Column(Integer, primary_key=True)
    show_id = Column(ForeignKey("account.id"))


def change(session):
    session.get(Account, 1).balance += 1


def change_and_flush(session):
    change(session)
    session.flush()


def change_locked_row(session):
    session.get(Account, 1, with_for_update=True).balance += 1


def add_child(session):
    session.execute(text("CREATE TABLE ticket (id int, show_id int)"))
    show = session.get(Show, 1)
    show.tickets.append(Ticket(id=1))


@pytest.mark.parametrize(
    ("work", "is_long"),
    [
        (change, True),
        (change_and_flush, True),
        (lambda session: (session.execute(READ), session.execute(INCREMENT)), True),
        (lambda session: session.execute(INCREMENT), False),
        (lambda session: (session.execute(READ), session.add(Account(id=2))), False),
        (change_locked_row, False),
        (add_child, False),
    ],
)
async def test_only_an_update_after_a_read_waits_long(session, work, is_long, mutex, key, conn, monkeypatch):
    monkeypatch.setattr(watch, "_LONGEST_SECONDS", 0.5)
    monkeypatch.setattr(watch, "_AFTER_UPDATE_SECONDS", LONG_LEASE, raising=False)
    await done(session.execute(READ))
    async with held(mutex.acquire(key)):
        await done(session.run_sync(work) if hasattr(session, "run_sync") else work(session))
    assert (conn.pttl(key) > 501) == is_long


ONLY_CORE = """
import sys
from sqlalchemy import create_engine, text
from redismutex import RedisMutex
from redismutex._holding.commits.deferred import own_release

mutex, key = RedisMutex(sys.argv[1]), sys.argv[2]
with create_engine("sqlite://").begin() as connection:
    with mutex.acquire(key):
        connection.execute(text("CREATE TABLE report (n int)"))
    assert own_release(key)
assert "sqlalchemy.orm" not in sys.modules
"""


def test_program_without_the_orm_is_followed_and_does_not_import_it(server, key):
    ended = run_script(ONLY_CORE, server.url, key)
    assert ended.returncode == 0, ended.stderr


@pytest.mark.parametrize("has_own_session", [True, False])
async def test_key_that_is_taken_again_in_another_session_warns(
    session, kind, database, mutex, key, has_own_session, caplog
):
    """As by a background task of FastAPI, which runs before its request's dependency commits."""
    async with held(mutex.acquire(key)):
        session.add(Account(id=2, balance=7))
    async with open_session(kind, database) as own, held(mutex.acquire(key)):
        await done((own if has_own_session else session).execute(READ))
    await done(session.commit())
    assert ("released before its transaction committed" in caplog.text) == has_own_session
