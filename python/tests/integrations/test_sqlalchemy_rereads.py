"""The relationships that `transaction_lock` reads again, and the schema from which it reads."""

# ruff: noqa: F811

import pytest
from sqlalchemy import Boolean, Column, ForeignKey, Integer, create_engine, event, func, select, text
from sqlalchemy.orm import declarative_base, joinedload, relationship, selectinload, with_loader_criteria

from redismutex import MutexConfigError
from redismutex.sqlalchemy import transaction_lock
from support.accounts import engine_url
from support.sqlalchemy_sessions import database, kind, mutex, session, sync_session  # noqa: F401 (fixtures)
from support.waiting import done

Base = declarative_base()


class Show(Base):
    __tablename__ = "shows"
    id = Column(Integer, primary_key=True)
    seats = Column(Integer)
    tickets = relationship("Ticket", order_by="Ticket.id", back_populates="show")
    raising = relationship("Ticket", order_by="Ticket.id", viewonly=True, lazy="raise")
    raising_on_sql = relationship("Ticket", order_by="Ticket.id", viewonly=True, lazy="raise_on_sql")
    joined = relationship("Ticket", order_by="Ticket.id", viewonly=True, lazy="joined")


class Ticket(Base):
    __tablename__ = "ticket"
    id = Column(Integer, primary_key=True)
    is_paid = Column(Boolean, default=True)
    show_id = Column(ForeignKey("shows.id"))
    wallet_id = Column(ForeignKey("wallet.id"))
    show = relationship(Show, back_populates="tickets")
    wallet = relationship("Wallet", lazy="raise")


class Wallet(Base):
    __tablename__ = "wallet"
    id = Column(Integer, primary_key=True)
    balance = Column(Integer)


@pytest.fixture(scope="module")
def tables(database):
    engine = create_engine(engine_url(database))
    Base.metadata.create_all(engine)
    engine.dispose()
    database.execute("CREATE SCHEMA tenant; CREATE TABLE tenant.wallet (LIKE wallet)")


@pytest.fixture(autouse=True)
def rows(database, tables):
    database.execute(
        "DELETE FROM ticket; DELETE FROM shows; DELETE FROM wallet; DELETE FROM tenant.wallet; "
        "INSERT INTO shows VALUES (1, 1), (2, 1); "
        "INSERT INTO wallet VALUES (1, 9000), (2, 0); "
        "INSERT INTO tenant.wallet VALUES (1, 10), (3, 10)"
    )


def sell(database, ticket, is_paid=True, wallet=1):
    database.execute(f"INSERT INTO ticket VALUES ({ticket}, {is_paid}, 1, {wallet})")


async def load_show(session, *options):
    return (await done(session.scalars(select(Show).where(Show.id == 1).options(*options)))).unique().one()


def ids(rows):
    return [row.id for row in rows]


@pytest.mark.parametrize("name", ["tickets", "raising", "raising_on_sql", "joined"])
async def test_collection_from_before_the_lock_shows_a_sold_seat(session, mutex, key, database, name):
    eagerly = selectinload(getattr(Show, name))
    show = await load_show(session, eagerly)
    sell(database, 1)
    await done(transaction_lock(session, mutex, key))
    assert ids(getattr(show, name)) == [1]
    sell(database, 2)
    await done(transaction_lock(session, mutex, f"{key}:second"))
    assert ids(getattr(await load_show(session, eagerly), name)) == [1, 2]


async def test_relationship_that_a_later_query_has_loaded_is_read_again(session, mutex, key, database):
    show = await load_show(session)
    await load_show(session, selectinload(Show.raising))
    sell(database, 1)
    await done(transaction_lock(session, mutex, key))
    assert ids(show.raising) == [1]


async def test_new_and_moved_children_have_their_nested_relationships(session, mutex, key, database):
    sell(database, 1)
    show = await load_show(session, selectinload(Show.raising).joinedload(Ticket.wallet))
    database.execute("UPDATE ticket SET wallet_id = 2")
    sell(database, 2)
    await done(transaction_lock(session, mutex, key))
    assert [ticket.wallet.balance for ticket in show.raising] == [0, 9000]


@pytest.mark.parametrize(
    "options",
    [
        [selectinload(Show.tickets.and_(Ticket.is_paid))],
        [joinedload(Show.tickets.and_(Ticket.is_paid))],
        [selectinload(Show.tickets), with_loader_criteria(Ticket, Ticket.is_paid)],
    ],
    ids=["selectinload", "joinedload", "with_loader_criteria"],
)
async def test_collection_keeps_its_filter(session, mutex, key, database, options):
    sell(database, 1, is_paid=False)
    show = await load_show(session, *options)
    sell(database, 2)
    await done(transaction_lock(session, mutex, key))
    assert ids(show.tickets) == [2]


async def test_objects_of_a_query_for_two_classes_are_read_again(session, mutex, key, database):
    sell(database, 1)
    query = select(Show, Ticket).join(Show.tickets).options(selectinload(Show.raising), joinedload(Ticket.wallet))
    show, ticket = (await done(session.execute(query))).unique().one()
    database.execute("UPDATE ticket SET wallet_id = 2")
    sell(database, 2)
    await done(transaction_lock(session, mutex, key))
    assert (ids(show.raising), ticket.wallet.id) == ([1, 2], 2)


async def test_changes_to_relationships_are_kept(session, mutex, key, database):
    sell(database, 1)
    show = await load_show(session, selectinload(Show.tickets), selectinload(Show.raising))
    show.tickets[0].is_paid = False
    show.tickets.append(Ticket(id=2))
    await done(transaction_lock(session, mutex, key))
    await done(session.commit())
    assert database.execute("SELECT id, is_paid, show_id FROM ticket ORDER BY id") == [(1, False, 1), (2, True, 1)]


async def test_relationship_is_loaded_only_for_the_objects_that_had_it(session, mutex, key):
    other = await done(session.get(Show, 2))
    show = await load_show(session, selectinload(Show.raising))
    await done(transaction_lock(session, mutex, key))
    assert ("raising" in vars(show), "raising" in vars(other)) == (True, False)


SET_TENANT = text("SET LOCAL search_path = tenant, public")
TO_TENANT = {"schema_translate_map": {None: "tenant"}}
CHOICES = {
    "SET": lambda session: session.execute(SET_TENANT),
    "set_config": lambda session: session.scalar(select(func.set_config("search_path", "tenant", True))),
    "driver": lambda session: session.connection().exec_driver_sql("/* web */ set local schema 'tenant'"),
    "session's option": lambda session: session.connection(execution_options=TO_TENANT),
    "connection's option": lambda session: session.connection().execution_options(**TO_TENANT),
}
async_only = pytest.mark.parametrize("kind", ["asyncpg"])


async def carried_wallet(session, pk=1):
    """A tenant's wallet, from an earlier transaction of the session."""
    sync_session(session).expire_on_commit = False
    await done(session.execute(SET_TENANT))
    wallet = await done(session.get(Wallet, pk))
    await done(session.commit())
    return wallet


@async_only
@pytest.mark.parametrize(
    ("choice", "has_queried"), [*((one, False) for one in CHOICES), ("SET", True), ("connection's option", True)]
)
async def test_row_of_another_tenant_is_refused(session, mutex, key, choice, has_queried):
    wallet = await carried_wallet(session)
    if has_queried:
        await session.execute(text("SELECT 1"))
    await transaction_lock(session, mutex, key)
    with pytest.raises(MutexConfigError, match="before transaction_lock"):
        await session.run_sync(CHOICES[choice])
    assert wallet not in session.dirty


@async_only
async def test_change_to_a_row_of_another_tenant_is_refused(session, mutex, key):
    wallet = await carried_wallet(session)
    await transaction_lock(session, mutex, key)
    wallet.balance += 1
    sync_session(session).autoflush = False
    with pytest.raises(MutexConfigError, match="before transaction_lock"):
        await session.execute(SET_TENANT)


@pytest.mark.parametrize("choice", ["SET", "connection's option"])
async def test_row_that_only_the_tenant_has_is_read_from_a_late_schema(session, mutex, key, database, choice):
    wallet = await carried_wallet(session, 3)
    database.execute("UPDATE tenant.wallet SET balance = 20")
    await done(transaction_lock(session, mutex, key))
    await done(getattr(session, "run_sync", lambda choose: choose(session))(CHOICES[choice]))
    wallet.balance += 1
    await done(session.commit())
    assert database.execute("SELECT balance FROM tenant.wallet WHERE id = 3") == [(21,)]


@async_only
async def test_shared_row_allows_a_late_schema(session, mutex, key, database):
    sync_session(session).expire_on_commit = False
    show = await load_show(session)
    await session.commit()
    database.execute("UPDATE shows SET seats = 5")
    await transaction_lock(session, mutex, key)
    show.seats += 1
    await session.execute(SET_TENANT)
    assert (await session.get(Wallet, 1)).balance == 10
    await session.commit()
    assert database.execute("SELECT seats FROM shows WHERE id = 1") == [(6,)]
    assert "connection" not in vars(sync_session(session))


@async_only
async def test_object_that_was_loaded_after_the_lock_stays_as_it_is(session, mutex, key):
    wallet = await carried_wallet(session, 3)
    await transaction_lock(session, mutex, key)
    show = await load_show(session)
    await session.execute(text("SET LOCAL search_path = tenant"))
    assert (wallet.balance, show.seats) == (10, 1)


@async_only
@pytest.mark.parametrize("is_flushed", [False, True])
async def test_schema_of_a_listener_may_be_set_again(session, mutex, key, database, is_flushed):
    wallet = await carried_wallet(session)
    event.listen(sync_session(session), "after_begin", lambda _, __, connection: connection.execute(SET_TENANT))
    database.execute("UPDATE tenant.wallet SET balance = 20")
    await transaction_lock(session, mutex, key)
    if is_flushed:
        wallet.balance += 1
    async with session.begin_nested():
        await session.execute(text("SELECT 1"))
        wallet.balance += 1
    await session.commit()
    assert database.execute("SELECT balance FROM tenant.wallet WHERE id = 1") == [(21 + is_flushed,)]


@async_only
async def test_transaction_may_leave_the_schema_of_its_own_objects(session, mutex, key, database):
    await session.execute(SET_TENANT)
    wallet = await session.get(Wallet, 1)
    database.execute("UPDATE tenant.wallet SET balance = 20")
    await transaction_lock(session, mutex, key)
    await session.execute(text("SET LOCAL search_path = public"))
    assert wallet.balance == 20
