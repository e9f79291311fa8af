"""The error of a busy lock describes the holder."""

import pickle
import threading

import pytest
import redis.asyncio

from redismutex import BlockTimeExceedError, MutexLockError, RedisMutex, aio
from support.locks import queued
from support.waiting import LONG_LEASE, PATIENCE, done, eventually, finish

CALLS = {
    "acquire": lambda mutex, key: mutex.acquire(key),
    "acquire_lock": lambda mutex, key: mutex.acquire_lock(key),
    "acquire_all": lambda mutex, key: mutex.acquire_all([key + ":free", key]),
    "permit": lambda mutex, key: mutex.acquire(key, limit=2),
    "get_or_compute": lambda mutex, key: mutex.get_or_compute(key, bytes),
}
WAITS = [({"block_time": 0.05, "delay": 0.05}, BlockTimeExceedError), ({"blocking": False}, MutexLockError)]


@pytest.fixture
def held(conn, key):
    """`key`, with a holder and one waiter."""
    mutex = RedisMutex(conn, label="nightly on web-1", expiry=LONG_LEASE, block_time=PATIENCE)
    waiter = threading.Thread(target=lambda: mutex.acquire(key).release())
    guard = mutex.acquire(key)
    waiter.start()
    eventually(lambda: conn.zcard(f"redismutex:{{{key}}}:queue") == 1)
    yield key
    guard.release()
    waiter.join()


def assert_describes_holder(error):
    assert '"nightly on web-1" has held it for' in str(error) and "1 more waiting" in str(error)
    for copy in (error, pickle.loads(pickle.dumps(error))):
        assert (copy.holder, copy.waiting) == ("nightly on web-1", 1)
        assert 0 < copy.held_for < LONG_LEASE


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize(("settings", "kind"), WAITS)
def test_error_names_the_holder(conn, held, transport, call, settings, kind):
    mutex = RedisMutex(conn, transport=transport, expiry=LONG_LEASE, **settings)
    with pytest.raises(kind) as raised:
        CALLS[call](mutex, held)
    assert_describes_holder(raised.value)


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize(("settings", "kind"), WAITS)
async def test_asyncio_error_names_the_holder(server, held, transport, call, settings, kind):
    async with redis.asyncio.from_url(server.url) as client:
        mutex = aio.RedisMutex(client, transport=transport, expiry=LONG_LEASE, **settings)
        with pytest.raises(kind) as raised:
            await CALLS[call](mutex, held)
    assert_describes_holder(raised.value)


@pytest.fixture
def crowded(conn, key):
    """`key`, with eleven waiters that each hold it for 0.3 s and queue again, until the test ends."""
    stop = threading.Event()
    mutex = RedisMutex(conn, expiry=LONG_LEASE, block_time=PATIENCE)

    def work():
        while not stop.is_set():
            with mutex.acquire(key):
                stop.wait(0.3)

    workers = [threading.Thread(target=work) for _ in range(11)]
    try:
        with mutex.acquire(key):
            for worker in workers:
                worker.start()
            eventually(lambda: queued(conn, key) == 11)
        yield key
    finally:
        stop.set()
    for worker in workers:
        worker.join()


async def assert_tells_of_a_long_queue(mutex, key):
    # A stall can stretch one hold over most of the wait, and then the error rightly says that.
    for _ in range(5):
        with pytest.raises(BlockTimeExceedError) as raised:
            await done(mutex.acquire(key))
        if "was held by" not in str(raised.value):
            break
    raised.match("changed hands during the wait")


def test_error_tells_of_a_long_queue(conn, crowded, transport):
    finish(assert_tells_of_a_long_queue(RedisMutex(conn, transport=transport, block_time=1.5), crowded))


async def test_asyncio_error_tells_of_a_long_queue(server, crowded, transport):
    async with redis.asyncio.from_url(server.url) as client:
        await assert_tells_of_a_long_queue(aio.RedisMutex(client, transport=transport, block_time=1.5), crowded)


def test_error_tells_of_a_long_hold_only_if_it_knows(conn, held, transport):
    mutex = RedisMutex(conn, transport=transport, block_time=0.3)
    with pytest.raises(BlockTimeExceedError, match="held by someone else for the whole wait"):
        mutex.acquire(held)
    conn.set(held + ":plain", "foreign")
    with pytest.raises(BlockTimeExceedError, match="was still busy after a wait"):
        mutex.acquire(held + ":plain")


def test_holder_of_another_library_has_no_label(conn, key, transport):
    conn.set(key, "foreign")
    with pytest.raises(MutexLockError, match=r"is held by someone else: .* has no expiry") as raised:
        RedisMutex(conn, blocking=False, transport=transport).acquire(key)
    assert (raised.value.holder, raised.value.held_for, raised.value.waiting) == (None, None, 0)


def test_try_acquire_does_not_ask_for_the_holder(quiet_conn, key, transport):
    mutex = RedisMutex(quiet_conn, transport=transport)
    quiet_conn.set(key, "foreign")
    assert mutex.try_acquire(key) is None
    assert "cmdstat_zcard" not in quiet_conn.info("commandstats")


@pytest.mark.parametrize(("settings", "kind"), WAITS)
@pytest.mark.parametrize("limit", [None, 1])
async def test_error_has_the_time_until_a_permit_is_free(server, conn, key, transport, settings, kind, limit):
    settings = {**settings, "limit": limit, "transport": transport}
    RedisMutex(conn, min_hold=3600, **settings).acquire(key).release()
    with pytest.raises(kind) as plain:
        RedisMutex(conn, **settings).acquire(key)
    with pytest.raises(kind) as blocking:
        RedisMutex(conn, min_hold=7200, **settings).acquire(key)
    async with redis.asyncio.from_url(server.url) as client:
        with pytest.raises(kind) as awaited:
            await aio.RedisMutex(client, min_hold=7200, **settings).acquire(key)
    assert plain.value.free_in is None
    for error in (blocking.value, awaited.value, pickle.loads(pickle.dumps(blocking.value))):
        assert 3000 < error.free_in < 3700


def test_holder_in_the_same_process_is_pointed_out(conn, key):
    mutex = RedisMutex(conn, blocking=False, expiry=LONG_LEASE)
    guard = mutex.acquire(key)
    with pytest.raises(MutexLockError, match="That is this process"):
        mutex.acquire(key)
    guard.release()
