"""`min_hold`: a lock ends no sooner than this after its caller got it, which limits a rate."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis.asyncio

from redismutex import BlockTimeExceedError, MutexConfigError, RedisMutex, aio, with_redismutex
from support.locks import queued, requests
from support.waiting import LONG_LEASE, PATIENT, eventually

HOUR = 3600


def is_kept_for(conn, key, seconds):
    """Waits until the lease is no longer than `seconds`, and returns whether it is about that."""
    return eventually(lambda: 0 < (left := conn.ttl(key)) <= seconds and left) > seconds / 2


@pytest.mark.parametrize("end", ["release", "drop", "downgrade", "extend"])
def test_early_end_keeps_the_key_for_the_rest(conn, key, transport, end):
    guard = RedisMutex(conn, transport=transport, expiry=2 * HOUR, min_hold=HOUR).acquire(key)
    if end == "downgrade":
        guard.downgrade()
    if end == "extend":
        guard.extend(1)
    if end != "drop":
        guard.release()
    del guard
    assert is_kept_for(conn, key, HOUR)


async def test_asyncio_and_the_decorator_keep_the_key(server, conn, key, transport):
    client = redis.asyncio.from_url(server.url)
    async with aio.RedisMutex(client, transport=transport, expiry=2 * HOUR, min_hold=HOUR).acquire(key):
        pass
    with_redismutex(conn, key + "2", transport=transport, expiry=2 * HOUR, min_hold=HOUR)(int)()
    assert is_kept_for(conn, key, HOUR) and is_kept_for(conn, key + "2", HOUR)
    await client.aclose()


def test_first_lease_covers_it_in_case_of_kill_9(conn, key, transport):
    guard = RedisMutex(conn, transport=transport, expiry=2, renew=True, min_hold=HOUR).acquire(key)
    assert conn.ttl(key) > HOUR / 2 and guard.remaining() > HOUR / 2


def test_late_release_frees_the_lock_at_once(conn, key, transport):
    with RedisMutex(conn, transport=transport, min_hold=0.05, **PATIENT).acquire(key):
        time.sleep(0.1)
    assert not conn.exists(key)


def test_lock_that_the_caller_did_not_get_is_not_kept(conn, key, transport):
    mutex = RedisMutex(conn, transport=transport, min_hold=HOUR, expiry=LONG_LEASE)
    conn.set(key + "b", "another", ex=HOUR)
    with pytest.raises(BlockTimeExceedError):
        mutex.acquire_all([key + "a", key + "b", key + "c"], block_time=0.05)
    mutex.get_or_compute(key + "d", bytes)
    eventually(lambda: not conn.exists(key + "a", key + "c", key + "d"))
    with pytest.raises(MutexConfigError, match="min_hold"):
        RedisMutex(conn, min_hold=HOUR, max_hold=LONG_LEASE, renew=True).acquire(key)


def test_refund_frees_only_its_own_permit_and_hands_it_on(conn, key, transport):
    mutex = RedisMutex(conn, transport=transport, limit=2, min_hold=HOUR, **PATIENT)
    mutex.acquire(key).release()
    with ThreadPoolExecutor(1) as pool:
        with mutex.acquire(key) as guard:
            waiter = pool.submit(mutex.acquire, key)
            eventually(lambda: queued(conn, key) == 1)
            guard.refund()
        waiter.result().release()
    assert mutex.try_acquire(key) is None


@pytest.mark.parametrize("refunder", ["outer", "nested"])
def test_only_the_outer_reentrant_guard_has_a_refund(conn, key, transport, refunder):
    mutex = RedisMutex(conn, transport=transport, reentrant=True, min_hold=HOUR)
    with mutex.acquire(key) as outer, mutex.acquire(key) as nested:
        (outer if refunder == "outer" else nested).refund()
    assert conn.exists(key) == (refunder == "nested")


@pytest.mark.parametrize("steps", ["refund downgrade", "downgrade refund"])
def test_refund_holds_across_a_downgrade_of_an_adopted_lock(conn, key, transport, steps):
    mutex = RedisMutex(conn, transport=transport, min_hold=HOUR, **PATIENT)
    first = mutex.acquire(key)
    first.leak()
    with mutex.adopt(key, first.value) as guard:
        for step in steps.split():
            getattr(guard, step)()
    assert not conn.exists(key)


def test_five_a_second_without_polling(quiet_conn, key, transport):
    def start(_):
        mutex = RedisMutex(quiet_conn, transport=transport, limit=5, min_hold=1, **PATIENT)
        with mutex.acquire(key) as guard:
            return guard.fence

    before = requests(quiet_conn)
    with ThreadPoolExecutor(20) as pool:
        # A fence is the server's time of the grant in microseconds.
        granted = sorted(pool.map(start, range(20)))
    assert min(later - earlier for earlier, later in zip(granted, granted[5:])) >= 999_000
    assert requests(quiet_conn) - before < 20 * 15
