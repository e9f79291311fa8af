"""Settings for a single call, `adopt`, log lines, and copies of a mutex."""

from __future__ import annotations

import asyncio
import copy
import inspect
import pickle
import subprocess
import sys
import time
from typing import Any
from unittest import mock

import freezegun
import pytest
import redis
import redis.asyncio

from redismutex import (
    BlockTimeExceedError,
    LockLost,
    MutexConfigError,
    MutexLockError,
    MutexUnlockError,
    RedisMutex,
    aio,
)
from support.locks import has_lease, leftovers, renewed, requests
from support.processes import run_script
from support.servers import Server
from support.waiting import LIMITS, LONG_LEASE, PATIENCE, PATIENT, SHORT_LEASE, Stopwatch, eventually

# --- for one call


@pytest.mark.parametrize("way", ["acquire", "acquire_lock"])
def test_options_hold_for_one_call(mutex: RedisMutex, conn: redis.StrictRedis, key: str, way: str) -> None:
    acquire = getattr(mutex, way)
    with acquire(key, block_time=900, expiry=600):
        assert 500_000 < conn.pttl(key) <= 600_000
    conn.set(key, "somebody", ex=LONG_LEASE)
    begin = time.monotonic()
    with pytest.raises(BlockTimeExceedError):
        acquire(key, block_time=0.3)
    assert 0.3 <= time.monotonic() - begin < PATIENCE
    with pytest.raises(BlockTimeExceedError):
        acquire(key, block_time=0)
    with pytest.raises(MutexLockError):
        acquire(key, blocking=False)
    assert (mutex.block_time, mutex.expiry, mutex.blocking) == (PATIENCE, LONG_LEASE, True)
    mutex.blocking = False
    conn.set(key, "somebody", px=300)
    with acquire(key, blocking=True):
        assert has_lease(conn, key, LONG_LEASE, begin)
    with pytest.raises(ValueError, match="expiry"):
        acquire(key, expiry=0)
    with pytest.raises(ValueError, match="block_time"):
        acquire(key, block_time=-1)
    assert leftovers(conn, key) == []


def test_no_block_time_waits_for_ever(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    mutex.block_time = 0.1
    conn.set(key, "somebody", px=1000)
    mutex.acquire(key, block_time=None).release()
    conn.set(key, "somebody", px=1000)
    patient = RedisMutex(conn, block_time=None, expiry=LONG_LEASE, delay=0.1, transport=mutex.transport)  # type: ignore[arg-type]
    assert patient.block_time is None
    with patient.acquire_lock(key):
        pass


def test_what_was_not_set_contradicts_nothing(conn: redis.StrictRedis, key: str) -> None:
    for settings in ({"expiry": 3}, {"block_time": 0.2}, {"block_time": None, "expiry": 1}):
        with RedisMutex(conn, **settings).acquire_lock(key, **PATIENT):  # type: ignore[arg-type]
            pass
    for settings in ({"expiry": 3, "block_time": 5}, {"delay": 6}):
        with pytest.raises(ValueError, match="should be"):
            RedisMutex(conn, **settings)  # type: ignore[arg-type]


def test_locked_tells_whether_anybody_holds_it(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    assert not mutex.locked(key) and not mutex.locked()
    with mutex.acquire_lock(key) as held:
        assert mutex.locked(key) and mutex.locked() and held.locked()
    assert not mutex.locked(key) and not held.locked()
    conn.set(key, "somebody")
    assert mutex.locked(key) and not mutex.locked()


# --- take over


def test_adopt_goes_on_with_another_s_lock(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    given = mutex.acquire(key)
    given.leak()
    worker = RedisMutex(conn, expiry=SHORT_LEASE, renew=True, transport=mutex.transport)  # type: ignore[arg-type]
    with worker.adopt(key, given.value) as guard:
        assert guard.value != given.value
        with pytest.raises(LockLost):
            worker.adopt(key, given.value)
        assert guard.fence is not None and given.fence is not None and guard.fence > given.fence
        eventually(renewed(guard))
        assert mutex.try_acquire(key) is None
    assert leftovers(conn, key) == []


def test_adopt_never_makes_a_lock_that_is_gone(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    guard = mutex.acquire(key)
    with pytest.raises(LockLost):
        mutex.adopt(key, guard.value + "x")
    assert guard.is_valid()
    guard.release()
    with pytest.raises(LockLost):
        mutex.adopt(key, guard.value)
    assert not conn.exists(key)
    for value in (None, "", b"x"):
        with pytest.raises(TypeError):
            mutex.adopt(key, value)  # type: ignore[arg-type]


def test_a_worker_process_releases_what_another_acquired(
    server: Server, mutex: RedisMutex, conn: redis.StrictRedis, key: str
) -> None:
    guard = mutex.acquire(key)
    guard.leak()
    script = (
        LIMITS
        + """
import sys
from redismutex import RedisMutex
RedisMutex(sys.argv[1], **PATIENT).adopt(sys.argv[2], sys.argv[3]).release()
"""
    )
    assert run_script(script, server.url, key, guard.value).returncode == 0
    assert leftovers(conn, key) == []


async def test_options_and_adopt_of_asyncio(
    server: Server, conn: redis.StrictRedis, key: str, transport: str
) -> None:
    client = redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=1)
    mutex = aio.RedisMutex(client, delay=0.1, transport=transport, **PATIENT)  # type: ignore[arg-type]
    async with mutex.acquire_lock(key, block_time=900, expiry=600) as held:
        assert 500_000 < conn.pttl(key) <= 600_000
        assert await mutex.locked(key) and await held.locked()
        with pytest.raises(BlockTimeExceedError):
            await mutex.acquire(key, block_time=0.2)
        with pytest.raises(MutexLockError):
            await mutex.acquire(key, blocking=False)
    given = await mutex.acquire(key)
    given.leak()
    async with mutex.adopt(key, given.value) as guard:
        with pytest.raises(LockLost):
            await mutex.adopt(key, given.value)
        assert guard.is_valid()
    with pytest.raises(LockLost):
        await mutex.adopt(key, given.value)
    conn.set(key, "somebody", px=500)
    await (await mutex.acquire(key, block_time=None)).release()
    assert leftovers(conn, key) == []
    await client.aclose()


# --- clocks, odd records, errors


def test_a_frozen_clock_stops_nothing(server: Server, conn: redis.StrictRedis, key: str, transport: str) -> None:
    with freezegun.freeze_time("2026-01-01"):
        mutex = RedisMutex(conn, expiry=SHORT_LEASE, renew=True, transport=transport)  # type: ignore[arg-type]
        guard = mutex.acquire(key)
        assert guard.lost.wait(0.1) is False
        eventually(renewed(guard))
        with pytest.raises(BlockTimeExceedError):
            mutex.acquire(key, block_time=0.3)
        guard.release()
    script = (
        LIMITS
        + """
import sys, freezegun, redis
from redismutex import RedisMutex
with freezegun.freeze_time("2026-01-01"):
    conn = redis.StrictRedis(host="127.0.0.1", port=int(sys.argv[1]), db=1)
    guard = RedisMutex(conn, transport=sys.argv[3], **PATIENT).acquire(sys.argv[2])
    del guard
    sys.exit()
"""
    )
    command = [sys.executable, "-c", script, str(server.port), key, transport]
    assert subprocess.run(command, timeout=PATIENCE, check=False).returncode == 0
    eventually(lambda: leftovers(conn, key) == [])


def test_a_record_that_is_no_text_is_an_error(
    server: Server, conn: redis.StrictRedis, key: str, transport: str
) -> None:
    conn.set(key, b"\xff\xfe")
    for client in (conn, server.client(decode_responses=True)):
        mutex = RedisMutex(client, transport=transport)  # type: ignore[arg-type]
        with pytest.raises(MutexConfigError, match="DEL"):
            mutex.release_by_force(key)
        assert mutex.locked(key)
    assert conn.exists(key)


def test_what_was_released_cannot_be_extended(mutex: RedisMutex, key: str) -> None:
    for end in ("release", "leak"):
        guard = mutex.acquire(key + end)
        getattr(guard, end)()
        with pytest.raises(MutexUnlockError, match="released") as caught:
            guard.extend(5)
        assert type(caught.value) is MutexUnlockError
    with pytest.raises(MutexUnlockError):
        mutex.extend(5)


async def test_what_was_released_cannot_be_extended_in_asyncio(server: Server, key: str, transport: str) -> None:
    client = redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=1)
    guard = await aio.RedisMutex(client, transport=transport, **PATIENT).acquire(key)  # type: ignore[arg-type]
    await guard.release()
    with pytest.raises(MutexUnlockError, match="released") as caught:
        await guard.extend(5)
    assert type(caught.value) is MutexUnlockError
    await client.aclose()


# --- looked at by tools


def test_every_attribute_can_be_looked_at(
    server: Server, conn: redis.StrictRedis, key: str, transport: str
) -> None:
    mutex = RedisMutex(conn, transport=transport, **PATIENT)  # type: ignore[arg-type]
    held = mutex.acquire_lock(key)
    awaited = aio.RedisMutex(server.url, **PATIENT)

    def look(*things: Any) -> None:
        for thing in things:
            assert dict(inspect.getmembers(thing))["key"] in (None, key)
            assert hasattr(thing, "lost")
            assert mock.Mock(spec=thing).lost is not None
            assert repr(thing)

    look(mutex, held, awaited)
    held.release_lock()
    look(mutex, held, awaited)
    assert mutex.lost.is_set() is False and mutex.lost.wait(5) is False

    async def inside() -> None:
        look(awaited)
        async with awaited.acquire_lock(key) as held:
            look(awaited, held)
        look(awaited, held)

    asyncio.run(inside())


# --- copies


def test_a_mutex_can_be_pickled_and_copied(server: Server, conn: redis.StrictRedis, key: str) -> None:
    mutex = RedisMutex(server.url, expiry=LONG_LEASE, label="me", prefix=f"{key}:")
    with mutex.acquire_lock("x"):
        for other in (pickle.loads(pickle.dumps(mutex)), copy.copy(mutex), copy.deepcopy(mutex)):
            assert (other.expiry, other.label, other.prefix, other.key) == (LONG_LEASE, "me", f"{key}:", None)
            with other.acquire_lock("y"):
                assert mutex.key == f"{key}:x"
    for kind in (RedisMutex, aio.RedisMutex):
        over_client = kind(conn)
        for copied in (copy.copy(over_client), copy.deepcopy(over_client)):
            assert copied.redis is conn
    assert pickle.loads(pickle.dumps(aio.RedisMutex(server.url, **PATIENT))).transport == "native"


def test_a_lock_that_is_held_is_not_copied(mutex: RedisMutex, key: str) -> None:
    """Two would release it."""
    with mutex.acquire_lock(key) as held, mutex.acquire(key + "2") as guard:
        for thing in (held, guard):
            for make in (pickle.dumps, copy.copy, copy.deepcopy):
                with pytest.raises(TypeError, match="adopt"):
                    make(thing)


@pytest.mark.parametrize("number", [0, 7, -1, 2**70])
def test_a_number_is_a_key(mutex: RedisMutex, conn: redis.StrictRedis, number: int) -> None:
    """`user.id`, as 1.0.0 took it."""
    with mutex.acquire_lock(number):
        assert mutex.key == number
        assert conn.exists(str(number))
        with pytest.raises(MutexLockError, match="already"):
            mutex.acquire_lock(str(number))
    assert leftovers(conn, str(number)) == []
    mutex.prefix = "user:"
    with mutex.acquire_lock(number):
        assert mutex.key == f"user:{number}"


def test_a_wait_through_the_client_costs_few_requests(quiet_conn: redis.StrictRedis, key: str) -> None:
    quiet_conn.set(key, "somebody", ex=LONG_LEASE)
    mutex = RedisMutex(quiet_conn, delay=0.5, transport="client")
    before = requests(quiet_conn)
    with Stopwatch() as watch, pytest.raises(BlockTimeExceedError):
        mutex.acquire(key, block_time=3)
    # Two for each second, and some more when it enters the queue.
    assert 1.5 * watch.seconds < requests(quiet_conn) - before < 50


def test_a_block_time_for_one_call_means_to_wait(conn: redis.StrictRedis, key: str) -> None:
    with RedisMutex(conn, **PATIENT).acquire(key):
        mutex = RedisMutex(conn, blocking=False, expiry=LONG_LEASE)
        with pytest.raises(BlockTimeExceedError):
            mutex.acquire(key, block_time=0.2)
        for options in ({}, {"block_time": 0}, {"block_time": 5, "blocking": False}):
            with pytest.raises(MutexLockError):
                mutex.acquire(key, **options)


def test_another_client_may_be_assigned(conn: redis.StrictRedis, server: Server, key: str) -> None:
    mutex = RedisMutex(conn, **PATIENT)
    mutex.acquire(key).release()
    other = redis.StrictRedis(host="127.0.0.1", port=server.port, db=2)
    mutex.redis = other
    with mutex.acquire(key):
        assert other.exists(key)
        assert not conn.exists(key)
    with pytest.raises(TypeError):
        mutex.redis = "no client"
    assert mutex.redis is other
    other.close()
