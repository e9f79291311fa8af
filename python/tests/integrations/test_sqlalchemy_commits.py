"""Plain locks under which a session of SQLAlchemy writes, and the rows that it has loaded before
`transaction_lock`."""

# ruff: noqa: F811

import asyncio
import contextvars
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
import redis
from sqlalchemy import JSON, Column, ForeignKey, Integer, create_engine, event, literal, select, text, update
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.mutable import MutableDict
from sqlalchemy.orm import (
    Session,
    declarative_base,
    deferred,
    query_expression,
    relationship,
    selectinload,
    undefer,
    with_expression,
)
from sqlalchemy.orm.exc import StaleDataError

from redismutex import Lock, RedisMutex, aio, with_redismutex
from redismutex.sqlalchemy import transaction_lock
from support.accounts import Account, balance, engine_url
from support.host import ROOT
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
from support.waiting import LONG_LEASE, PATIENT, done, eventually, eventually_async


async def change(session):
    (await done(session.get(Account, 1))).balance += 1


async def flush(session):
    await change(session)
    await done(session.flush())


async def delete(session):
    await done(session.delete(await done(session.get(Account, 1))))


async def through_connection(session):
    await done((await done(session.connection())).execute(INCREMENT))


WRITES = {
    "text": lambda session: session.execute(INCREMENT),
    "update": lambda session: session.execute(update(Account).values(balance=1)),
    "returning": lambda session: session.scalar(update(Account).values(balance=1).returning(Account.id)),
    "add": lambda session: session.add(Account(id=2)),
    "change": change,
    "flush": flush,
    "delete": delete,
    "connection": through_connection,
}


@pytest.mark.usefixtures("patient")
async def test_lock_waits_for_each_kind_of_write_and_end(session, mutex, key, conn):
    for name, write in WRITES.items():
        async with held(mutex.acquire(key)):
            await done(write(session))
        assert conn.exists(key), name
        await done(session.rollback())
        assert not conn.exists(key), name
    for end in session.commit, session.close:
        async with held(mutex.acquire(key)):
            await change(session)
        await done((await done(session.begin_nested())).commit())
        assert conn.exists(key)
        await done(end())
        assert not conn.exists(key)


@pytest.mark.usefixtures("patient")
async def test_each_kind_of_lock_waits_and_may_be_taken_again(session, kind, mutex, server, key, conn):
    lock_class = Lock if kind == "blocking" else aio.Lock
    for lock in (
        lambda: mutex.acquire(key, blocking=False),
        lambda: mutex.acquire_lock(key, blocking=False),
        lambda: mutex.acquire_all([key, key + "b"], blocking=False),
        lambda: lock_class(server.url, key, LONG_LEASE, blocking=False),
        lambda: lock_class(server.url, key, blocking=False),
        lambda: RedisMutex(conn, transport="client", **PATIENT).acquire(key, blocking=False),
    ):
        async with held(lock()):
            await done(session.execute(INCREMENT))
        async with held(lock()):
            pass
        assert conn.exists(key) and not await done(mutex.locked(key))
        await done(session.commit())
        assert not conn.exists(key, key + "b")


@pytest.mark.usefixtures("patient")
async def test_lock_does_not_wait_for_a_read_or_for_other_writes(session, mutex, key, conn):
    await done(session.execute(INCREMENT))
    async with held(mutex.acquire(key)):
        await done(session.execute(text("SELECT 1")))
        await done(session.get(Account, 1))
    assert not conn.exists(key)
    async with held(mutex.acquire(key)):
        await done(session.execute(INCREMENT))
        await done(session.commit())
        await done(session.get(Account, 1))
    assert not conn.exists(key)


@pytest.mark.usefixtures("patient")
async def test_release_precedes_the_listeners_of_the_program(session, mutex, key, conn):
    seen = []

    def listener(_):
        seen.append(conn.exists(key))

    event.listen(Session, "after_commit", listener, insert=True)
    try:
        for _ in range(2):
            async with held(mutex.acquire(key)):
                await change(session)
            await done(session.commit())
    finally:
        event.remove(Session, "after_commit", listener)
    await done(session.commit())
    assert seen == [0, 0]


@pytest.mark.usefixtures("patient")
async def test_failed_commit_leaves_the_key_to_expire_or_to_its_owner(session, mutex, key, conn):
    async with held(mutex.acquire(key)):
        session.add(Account(id=2, balance=0))
    with pytest.raises(IntegrityError):
        await done(session.commit())
    await done(session.rollback())
    assert conn.exists(key)
    async with held(mutex.acquire(key, blocking=False)):
        pass
    assert not conn.exists(key)


@pytest.mark.usefixtures("patient")
async def test_tasks_lose_no_update(database, server, key):
    mutex = aio.RedisMutex(server.url, **PATIENT)

    @with_redismutex(server.url, key, **PATIENT)
    async def deposit(session):
        await change(session)

    async def worker():
        async with open_session("asyncpg", database) as session:
            for _ in range(5):
                await deposit(session)
                await session.commit()

    # The tasks inherit the context of this lock, but do not wait for each other's sessions.
    async with mutex.acquire(key + "outer"):
        await asyncio.gather(*(worker() for _ in range(4)))
    assert balance(database) == 20


@blocking_only
@pytest.mark.usefixtures("patient")
async def test_asyncio_lock_waits_for_a_session_in_a_thread(session, server, key, conn):
    guard = await asyncio.ensure_future(aio.RedisMutex(server.url, **PATIENT).acquire(key))
    async with guard:
        await asyncio.to_thread(session.execute, INCREMENT)
    assert conn.exists(key)
    await asyncio.to_thread(session.commit)
    await eventually_async(lambda: not conn.exists(key))


@blocking_only
@pytest.mark.usefixtures("patient")
def test_next_call_of_a_pool_does_not_get_the_key(session, mutex, key):
    """FastAPI commits in a dependency, when the endpoint's thread already serves another request."""

    def endpoint():
        with mutex.acquire(key):
            session.execute(INCREMENT)

    with ThreadPoolExecutor(1) as pool:
        pool.submit(endpoint).result()
        assert pool.submit(mutex.try_acquire, key).result() is None


@blocking_only
def test_mocked_client_releases_at_once(session, key):
    client = mock.MagicMock(spec=redis.Redis)
    for lock in RedisMutex(client).acquire(key), Lock(client, key, LONG_LEASE):
        client.delete.reset_mock()
        with lock:
            session.execute(INCREMENT)
        assert client.delete.called


@blocking_only
@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("setup", ["quorum", "no scripts"])
def test_lock_waits_and_may_be_taken_again_on_other_servers(session, own_server, setup, key, monkeypatch):
    # Without scripts, a release needs its DELIFEQ.
    monkeypatch.setenv("REDISMUTEX_SERVER", str(ROOT / "target/servers/valkey-9.1/bin/valkey-server"))
    servers = [own_server() for _ in range(3 if setup == "quorum" else 1)]
    clients = [server.client() for server in servers]
    if setup == "no scripts":
        clients[0].execute_command("ACL", "SETUSER", "default", "-@scripting")
    mutex = RedisMutex([server.url for server in servers], **PATIENT)
    for _ in range(2):
        with mutex.acquire(key, blocking=False):
            session.execute(INCREMENT)
        assert sum(client.exists(key) for client in clients) > len(clients) / 2
    session.commit()
    # A majority decides an adoption. The slowest voter may miss it, and then its key expires.
    eventually(lambda: sum(client.exists(key) for client in clients) < len(clients) / 2)
    with RedisMutex([server.url for server in servers], **PATIENT).acquire(key, blocking=False):
        pass


@blocking_only
def test_late_commit_warns(session, mutex, server, key, caplog):
    with mutex.acquire(key):
        session.execute(INCREMENT)
    contextvars.Context().run(mutex.acquire, key).release()
    session.commit()
    assert "before its transaction committed" in caplog.text and "transaction_lock" in caplog.text


Base = declarative_base()


class Order(Base):
    __tablename__ = "orders"
    id = Column(Integer, primary_key=True)
    total = Column(Integer)
    note = deferred(Column(Integer))
    extras = Column(MutableDict.as_mutable(JSON))
    rank = query_expression()
    items = relationship("Item", cascade="all, delete-orphan", order_by="Item.line")


class Document(Base):
    __tablename__ = "document"
    id = Column(Integer, primary_key=True)
    count = Column(Integer)
    version = Column(Integer)
    __mapper_args__ = {"version_id_col": version}


class Item(Base):
    __tablename__ = "item"
    order_id = Column(ForeignKey("orders.id"), primary_key=True)
    line = Column(Integer, primary_key=True)
    count = Column(Integer)
    price = Column(Integer)


@pytest.fixture
async def order(session, database):
    """An order that the session has loaded, and that another request has changed since."""
    engine = create_engine(engine_url(database))
    Base.metadata.create_all(engine)
    with Session(engine) as other, other.begin():
        other.add(Order(id=1, total=0, note=0, extras={}, items=[Item(line=n, count=1, price=0) for n in range(3)]))
    options = selectinload(Order.items), undefer(Order.note), with_expression(Order.rank, literal(7))
    order = await done(session.scalar(select(Order).options(*options)))
    database.execute("UPDATE orders SET total = 10, note = 10; UPDATE item SET price = 10")
    yield order
    await done(session.close())
    Base.metadata.drop_all(engine)
    engine.dispose()


async def test_transaction_lock_reads_old_rows_again_and_keeps_changes(session, kind, order, mutex, key, database):
    queries = []
    engine = sync_session(session).bind
    event.listen(engine, "before_cursor_execute", lambda *arguments: queries.append(arguments[2]))
    order.items[0].count = 5
    await done(transaction_lock(session, mutex, key))
    assert len(queries) == (0 if kind == "blocking" else 2), queries
    assert await done(session.get(Order, 1)) is order
    assert (order.total, order.note, order.rank) == (10, 10, 7)
    assert [(item.count, item.price) for item in order.items] == [(5, 10), (1, 10), (1, 10)]
    order.total += 1
    order.extras["gift"] = True
    await done(session.commit())
    assert database.execute("SELECT total, extras FROM orders") == [(11, {"gift": True})]
    assert database.execute("SELECT count FROM item WHERE line = 0") == [(5,)]


def test_transaction_lock_takes_a_mock_of_a_session(server, key):
    transaction_lock(mock.MagicMock(spec=Session), RedisMutex(server.url), key).release()


async def test_old_rows_can_be_read_after_a_refresh_and_the_end_of_the_session(session, order, mutex, key):
    await done(transaction_lock(session, mutex, key))
    await done(session.refresh(order))
    await done(session.close())
    assert order.total == 10


@pytest.mark.parametrize("is_assigned_first", [True, False])
@pytest.mark.usefixtures("order")
async def test_value_from_before_the_lock_fails_its_version_check(session, mutex, key, database, is_assigned_first):
    database.execute("INSERT INTO document VALUES (1, 0, 1)")
    document = await done(session.get(Document, 1))
    count = document.count + 1
    database.execute("UPDATE document SET count = 100, version = 2")
    if is_assigned_first:
        document.count = count
    await done(transaction_lock(session, mutex, key))
    document.count = count
    with pytest.raises(StaleDataError):
        await done(session.commit())


FIRST_LOCK_IN_A_MOCK = """
import sys
from unittest import mock
from sqlalchemy.orm import Session
from redismutex import RedisMutex

mutex = RedisMutex(sys.argv[1])
original = Session.delete
with mock.patch.object(Session, "delete") as delete, mutex.acquire(sys.argv[2]):
    Session().delete("row")
delete.assert_called_once_with("row")
with mutex.acquire(sys.argv[2]):
    assert Session.delete.__wrapped__ is original, "later locks follow the sessions"
"""


def test_mocked_session_is_left_alone_by_the_first_lock(server, key):
    ended = run_script(FIRST_LOCK_IN_A_MOCK, server.url, key)
    assert ended.returncode == 0, ended.stderr
