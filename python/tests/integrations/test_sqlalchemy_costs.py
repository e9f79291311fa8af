"""The work of `transaction_lock` grows with the number of locks, and no faster."""

# ruff: noqa: F811

import pytest
from sqlalchemy import select

from redismutex import LockLost, RedisMutex
from redismutex.sqlalchemy import transaction_lock
from support.accounts import Account
from support.costs import ABOUT_TENFOLD, python_calls, reads
from support.locks import requests
from support.sqlalchemy_sessions import account, blocking_only, database, kind, session  # noqa: F401 (fixtures)
from support.waiting import PATIENT

pytestmark = blocking_only


@pytest.fixture
def mutex(quiet_server, database, account, session):
    database.execute("INSERT INTO account SELECT id, id FROM generate_series(2, 400) AS id")
    yield RedisMutex(quiet_server.url, **PATIENT)
    session.close()


async def test_lock_for_each_loaded_row_takes_linear_work(session, mutex):
    def lock_rows(count):
        for row in session.scalars(select(Account).limit(count)).all():
            transaction_lock(session, mutex, f"account:{row.id}")
        session.commit()

    lock_rows(1)
    assert python_calls(lambda: lock_rows(400)) < ABOUT_TENFOLD * python_calls(lambda: lock_rows(40))


async def test_row_that_was_read_between_two_locks_is_read_again(session, mutex, database):
    rows = session.scalars(select(Account).order_by(Account.id).limit(3)).all()
    for row in rows:
        database.execute(f"UPDATE account SET balance = -id - {row.id}000 WHERE id <= 3")
        transaction_lock(session, mutex, f"account:{row.id}")
        assert [one.balance for one in rows] == [-one.id - row.id * 1000 for one in rows]


async def test_savepoint_for_each_lock_takes_linear_requests(session, mutex, quiet_conn):
    before = requests(quiet_conn)
    for number in range(40):
        with session.begin_nested():
            transaction_lock(session, mutex, f"account:{number}")
    session.commit()
    # An acquisition, two checks and a release for each, and a few scripts that are sent again.
    assert requests(quiet_conn) - before < 5 * 40


async def test_commit_checks_a_lock_that_the_last_savepoint_has_skipped(session, mutex, quiet_conn):
    for key in "first", "second":
        with session.begin_nested():
            transaction_lock(session, mutex, key)
            if key == "second":
                quiet_conn.delete("first")
    session.begin_nested()
    with pytest.raises(LockLost, match="first"):
        session.commit()


async def test_commit_checks_all_locks_in_a_few_round_trips(session, mutex, quiet_conn):
    for number in range(200):
        transaction_lock(session, mutex, f"account:{number}")
    before = reads(quiet_conn)
    session.begin_nested().commit()
    assert reads(quiet_conn) - before < 20


async def test_outage_delays_only_the_first_of_many_releases(session, mutex, quiet_server, caplog):
    for number in range(5):
        transaction_lock(session, mutex, f"account:{number}")
    quiet_server.kill()
    session.rollback()
    assert caplog.text.count("could not release lock") == 1
