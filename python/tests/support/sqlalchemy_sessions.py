"""The fixtures of the tests of `transaction_lock`: an account on PostgreSQL, a session and a mutex."""

import contextlib
import gc

import pytest
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from redismutex import RedisMutex, aio
from redismutex._holding.commits import watch
from redismutex.sqlalchemy import transaction_lock
from support.accounts import create_account, engine_url
from support.waiting import LONG_LEASE, PATIENT, done

INCREMENT = text("UPDATE account SET balance = balance + 1")
blocking_only = pytest.mark.parametrize("kind", ["blocking"])


@pytest.fixture(scope="module")
def database(postgres):
    return postgres.create_database()


@pytest.fixture(autouse=True)
def account(database):
    create_account(database)
    gc.disable()
    yield
    gc.enable()
    database.execute("DROP TABLE account")


@pytest.fixture(params=["blocking", "asyncpg"])
def kind(request):
    return request.param


@pytest.fixture
def mutex(kind, server):
    return (RedisMutex if kind == "blocking" else aio.RedisMutex)(server.url, renew=True, **PATIENT)


@contextlib.asynccontextmanager
async def open_session(kind, database, **options):
    if kind == "blocking":
        session = Session(create_engine(engine_url(database), **options))
    else:
        session = AsyncSession(create_async_engine(engine_url(database, kind), **options))
    try:
        yield session
    finally:
        await done(session.close())
        await done(session.bind.dispose())


@pytest.fixture
async def session(kind, database):
    async with open_session(kind, database) as session:
        yield session


@pytest.fixture
def patient(monkeypatch):
    """No stall of a busy machine ends the wait for a commit."""
    monkeypatch.setattr(watch, "_LONGEST_SECONDS", LONG_LEASE)


@contextlib.asynccontextmanager
async def held(lock):
    if hasattr(lock, "__aenter__"):
        async with lock:
            yield
    else:
        with lock:
            yield


def sync_session(session):
    return getattr(session, "sync_session", session)


async def deposit(session, mutex, key):
    guard = await done(transaction_lock(session, mutex, key))
    await done(session.execute(INCREMENT))
    return guard
