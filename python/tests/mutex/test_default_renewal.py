"""Which locks are renewed if the code does not say. The URL's `expiry` keeps the leases short."""

import asyncio
import logging
import pickle
import threading
import time
from unittest import mock

import pytest
import redis
import redis.asyncio

from redismutex import LockLost, MutexConfigError, RedisMutex, aio, with_redismutex
from redismutex._settings import options
from support.processes import run_script
from support.waiting import PATIENCE, eventually

LEASE = 1.5
WORK = LEASE + 0.5


@pytest.fixture
def short_default(monkeypatch):
    """Shortens the default lease on either transport, whereas a URL needs the native one."""

    def shortened(*arguments):
        settings = original(*arguments)
        return {**settings, "expiry": settings["expiry"] or LEASE}

    original = options.native_settings
    monkeypatch.setattr("redismutex._mutex.inner.native_settings", shortened)


@pytest.fixture
def url(server):
    return f"{server.url}&expiry={LEASE}"


def held(conn, key):
    """The names after `key` whose locks exist."""
    return {name.decode().removeprefix(f"{key}:") for name in conn.keys(f"{key}:*")}


@pytest.mark.timed
def test_blocks_and_guards_outlast_the_default_lease(conn, transport, key, short_default):
    mutex = RedisMutex(conn, transport=transport)

    @with_redismutex(conn, f"{key}:decorator", transport=transport)
    def work():
        time.sleep(WORK)
        return held(conn, key)

    mutex.acquire_lock(f"{key}:forgotten")
    unentered = mutex.acquire_lock(f"{key}:unentered")
    limited = mutex.acquire(f"{key}:limited", expiry=LEASE)
    off = RedisMutex(conn, transport=transport, renew=False).acquire(f"{key}:off")
    guard = mutex.try_acquire(f"{key}:guard")
    mutex.acquire_lock(f"{key}:mutex")
    with mutex, mutex.acquire_lock(f"{key}:block"), mutex.acquire_all([f"{key}:a", f"{key}:b"]):
        assert work() == {"decorator", "guard", "mutex", "block", "a", "b"}
    guard.release()
    assert not (unentered.is_valid() or limited.is_valid() or off.is_valid())


@pytest.mark.timed
async def test_asyncio_blocks_and_guards_outlast_the_default_lease(server, conn, transport, key, short_default):
    async with redis.asyncio.from_url(server.url) as client:
        mutex = aio.RedisMutex(client, transport=transport)
        await mutex.acquire_lock(f"{key}:forgotten")
        guard = await mutex.acquire(f"{key}:guard")
        async with mutex.acquire_lock(f"{key}:block"), mutex.acquire_all([f"{key}:all"]):
            await asyncio.sleep(WORK)
            assert held(conn, key) == {"guard", "block", "all"}
        await guard.release()


@pytest.mark.timed
def test_reentrant_lock_is_renewed_while_one_of_its_blocks_lasts(url, conn, key):
    mutex = RedisMutex(url, reentrant=True)
    mutex.acquire_lock(f"{key}:unentered")
    with mutex.acquire(f"{key}:unentered"), mutex.acquire_lock(f"{key}:entered"):
        mutex.acquire_lock(f"{key}:entered")
        time.sleep(WORK)
        assert held(conn, key) == {"unentered", "entered"}
    eventually(lambda: not held(conn, key))


@pytest.mark.timed
def test_max_hold_below_the_default_lease_limits_acquire_lock(conn, transport, key):
    with RedisMutex(conn, transport=transport, max_hold=LEASE).acquire_lock(key):
        assert 0 < conn.pttl(key) <= LEASE * 1000


@pytest.mark.timed
def test_mock_is_not_renewed(short_default):
    with RedisMutex(mock.MagicMock(spec=redis.Redis)).acquire_lock("key"):
        time.sleep(LEASE / 2)


@pytest.mark.timed
def test_renewal_goes_to_the_client_that_a_wrapper_chose_for_the_holder(server, conn, key, short_default):
    other = redis.Redis(host="127.0.0.1", port=server.port, db=2)
    current = threading.local()
    current.client = conn

    class ByThread:
        def __getattr__(self, name):
            return getattr(getattr(current, "client", other), name)

    with RedisMutex(ByThread()).acquire(key):
        time.sleep(WORK)
        assert conn.exists(key)
    assert not conn.exists(key)


def test_release_goes_to_the_client_that_a_wrapper_has_by_then(server, conn, key):
    first = server.client()

    class Rotating:
        client = first

        def __getattr__(self, name):
            return getattr(self.client, name)

    with RedisMutex(Rotating(), expiry=60).acquire(key):
        Rotating.client = conn
        first.execute_command = mock.Mock(side_effect=redis.AuthenticationError)
    assert not conn.exists(key)


JOINS_AFTER_RENEWALS = """
import sys, threading, time, redis
from redismutex import RedisMutex

mutex = RedisMutex(redis.Redis.from_url(sys.argv[1]), transport="client", renew=True)
for expiry, work in (60, 0), (1.5, 2), (60, 0), (4.5, 5):
    with mutex.acquire(sys.argv[2], expiry=expiry):
        time.sleep(work)
    for thread in set(threading.enumerate()) - {threading.current_thread()}:
        thread.join()
"""


@pytest.mark.timed
def test_thread_of_renewals_ends_with_the_last_lock_and_comes_back(server, key):
    ended = run_script(JOINS_AFTER_RENEWALS, server.url, key)
    assert ended.returncode == 0, ended.stderr


JOINS_ALL_THREADS = """
import logging, sys, threading, time
from redismutex import RedisMutex

mutex = RedisMutex(sys.argv[1], on_lost="log")
for _ in range(2):
    with mutex.acquire(sys.argv[2], expiry=60):
        pass
    for thread in set(threading.enumerate()) - {threading.current_thread()}:
        thread.join()

is_logged = threading.Event()
logging.getLogger("redismutex").addFilter(lambda _: is_logged.set())
with mutex.acquire(sys.argv[2], expiry=60) as guard:
    time.sleep(1.5)
    guard.extend(0.5)
    is_logged.wait()
"""


@pytest.mark.timed
def test_thread_of_the_log_ends_with_the_last_lock_and_comes_back(server, key):
    ended = run_script(JOINS_ALL_THREADS, server.url, key)
    assert ended.returncode == 0, ended.stderr


def test_single_connection_without_a_mutex_is_not_renewed(server):
    client = server.client(single_connection_client=True)
    assert RedisMutex(client).renew is hasattr(client, "single_connection_lock")
    vars(client).pop("single_connection_lock", None)
    assert RedisMutex(client).renew is False
    assert RedisMutex(client, renew=True).renew is True


@pytest.mark.timed
@pytest.mark.parametrize("method", ["acquire", "acquire_lock"])
def test_block_that_outlives_its_expiry_is_logged_before_it_ends(conn, transport, key, method, caplog):
    def records():
        return [it.getMessage() for it in caplog.records if key in it.getMessage() and it.levelno > logging.INFO]

    with pytest.raises(LockLost), getattr(RedisMutex(conn, transport=transport), method)(key, expiry=1):
        eventually(records)
    [line] = records()
    assert line.startswith("lost lock") and "renew is off" in line


def test_guard_that_is_left_to_its_expiry_is_not_logged(conn, transport, key, caplog):
    cool_down = RedisMutex(conn, transport=transport).acquire(key, expiry=0.5)
    assert cool_down.lost.wait(PATIENCE)
    assert key not in caplog.text


def test_any_block_time_goes_with_the_default_lease(url, conn):
    for server in url, conn:
        assert RedisMutex(server, block_time=600).renew
    with pytest.raises(MutexConfigError, match="leave out expiry"):
        RedisMutex(conn, block_time=600, expiry=12)


def test_attribute_follows_expiry_until_it_is_assigned(url):
    mutex = pickle.loads(pickle.dumps(RedisMutex(url)))
    assert mutex.renew is True
    mutex.expiry = 12
    assert mutex.renew is False
    mutex.renew = True
    assert mutex.renew is True
    mutex.renew = None
    assert mutex.renew is False
