"""`transaction_lock` extends a lease before the commit, so that the lock outlasts the commit."""

# ruff: noqa: F811

import threading

import pytest
from sqlalchemy import event
from sqlalchemy.orm import Session
from sqlalchemy.util import await_only

from redismutex import RedisMutex
from redismutex.sqlalchemy import transaction_lock
from support.accounts import balance
from support.sqlalchemy_sessions import (  # noqa: F401 (fixtures)
    INCREMENT,
    account,
    blocking_only,
    database,
    deposit,
    kind,
    mutex,
    session,
    sync_session,
)
from support.waiting import done, eventually, eventually_async


@pytest.mark.parametrize(("left", "max_hold", "expected"), [(200, None, 900), (600, None, 600), (200, 900, 900)])
async def test_commit_extends_a_lease_past_its_half(session, mutex, server, key, conn, left, max_hold, expected):
    unrenewed = type(mutex)(server.url, max_hold=max_hold)
    guard = await done(transaction_lock(session, unrenewed, key, expiry=900))
    await done(session.execute(INCREMENT))
    await done(guard.extend(left))

    def has_expected_lease():
        return expected - 100 < guard.remaining() and conn.ttl(key) <= expected

    @event.listens_for(sync_session(session).bind, "commit")
    def during_commit(_):
        if isinstance(session, Session):
            eventually(has_expected_lease)
        else:
            await_only(eventually_async(has_expected_lease))

    await done(session.commit())
    assert not conn.exists(key)


class ClientOfThread:
    """A wrapper that uses the client which its thread has chosen, or else `default`."""

    def __init__(self, default):
        self.default = default
        self.chosen = threading.local()

    def __getattr__(self, name):
        return getattr(getattr(self.chosen, "client", self.default), name)


@blocking_only
@pytest.mark.parametrize("reentrant", [False, True])
async def test_commit_extends_through_the_client_of_its_thread(reentrant, session, conn, quiet_conn, key, database):
    wrapper = ClientOfThread(default=quiet_conn)
    wrapper.chosen.client = conn
    mutex = RedisMutex(wrapper, expiry=900, reentrant=reentrant)
    guard = await deposit(session, mutex, key)
    if reentrant:
        # A nested acquisition wraps the guard's grant.
        mutex.acquire(key).release()
    guard.extend(400)
    leases = []
    event.listen(session.bind, "commit", lambda _: leases.append(conn.ttl(key)))
    session.commit()
    assert leases[0] > 400
    assert balance(database) == 1 and not conn.exists(key)


@pytest.mark.parametrize(
    ("kind", "transport"), [("blocking", "native"), ("blocking", "client"), ("asyncpg", "native")]
)
async def test_commit_goes_ahead_when_its_extension_is_refused(
    transport, session, mutex, quiet_server, key, database
):
    conn = quiet_server.client()
    if transport == "client":
        unrenewed = RedisMutex(conn, expiry=900, transport="client")
    else:
        unrenewed = type(mutex)(quiet_server.url, expiry=900, longest_lease=900)
    guard = await deposit(session, unrenewed, key)
    await done(guard.extend(400))
    conn.config_set("min-replicas-to-write", 1)
    event.listen(sync_session(session).bind, "commit", lambda _: conn.config_set("min-replicas-to-write", 0))
    await done(session.commit())
    assert balance(database) == 1 and not conn.exists(key)


@blocking_only
async def test_refused_extension_is_retried_beside_the_commit(transport, session, quiet_conn, key):
    guard = await deposit(session, RedisMutex(quiet_conn, expiry=900, transport=transport), key)
    guard.extend(400)
    quiet_conn.config_set("min-replicas-to-write", 1)

    @event.listens_for(session.bind, "commit")
    def slow_commit(_):
        quiet_conn.config_set("min-replicas-to-write", 0)
        eventually(lambda: quiet_conn.ttl(key) > 400)

    session.commit()
    assert not quiet_conn.exists(key)
