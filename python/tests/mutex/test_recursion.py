"""A thread or task that would wait for itself fails at once."""

from __future__ import annotations

import asyncio
import pickle
import threading

import pytest
import redis
import redis.asyncio

from redismutex import BlockTimeExceedError, Lock, MutexLockError, RedisMutex, aio, with_redismutex
from support.locks import leftovers
from support.waiting import LONG_LEASE, PATIENT, end_other_tasks


def test_recursive_function_fails_at_once(conn, key, transport):
    @with_redismutex(conn, key, transport=transport, **PATIENT)
    def descend():
        descend()

    with pytest.raises(MutexLockError, match="wait for itself") as caught:
        descend()
    # Programs catch the timeout that such a wait ends in.
    assert isinstance(pickle.loads(pickle.dumps(caught.value)), BlockTimeExceedError)
    assert leftovers(conn, key) == []


async def test_recursive_coroutine_fails_at_once(server, conn, key):
    @with_redismutex(server.url, key, **PATIENT)
    async def descend():
        await descend()

    with pytest.raises(MutexLockError, match="wait for itself"):
        await descend()
    assert leftovers(conn, key) == []


@pytest.mark.parametrize("outer", ["acquire", "acquire_lock"])
@pytest.mark.parametrize("inner", ["acquire", "acquire_lock"])
async def test_nested_blocks_fail_at_once(server, conn, key, outer, inner):
    mutex = RedisMutex(conn, **PATIENT)
    with getattr(mutex, outer)(key) as held:
        for other in (
            mutex,
            RedisMutex(server.url, **PATIENT),
            RedisMutex(conn, blocking=False, expiry=LONG_LEASE),
        ):
            with pytest.raises(MutexLockError, match="wait for itself"):
                getattr(other, inner)(key.encode())
        assert conn.get(key) == held.value.encode()
    async with getattr(aio.RedisMutex(server.url, **PATIENT), outer)(key):
        with pytest.raises(MutexLockError, match="wait for itself"):
            await getattr(aio.RedisMutex(server.url), inner)(key)


def test_same_key_in_another_database_is_another_lock(server, conn, key):
    other = redis.StrictRedis(host="127.0.0.1", port=server.port, db=2)
    with RedisMutex(conn, **PATIENT).acquire(key), RedisMutex(other, **PATIENT).acquire(key):
        assert conn.exists(key) and other.exists(key)


def test_guard_outside_of_a_block_is_waited_for(mutex, key):
    """Another thread may release it."""
    timer = threading.Timer(0.1, mutex.acquire(key).release)
    timer.start()
    with mutex.acquire(key) as guard:
        assert guard.is_valid()
    # The timer may still be reading its reply, on a connection that the `conn` fixture closes.
    timer.join()


async def test_task_started_in_a_block_waits_for_it(server, key):
    mutex = aio.RedisMutex(server.url, **PATIENT)
    async with mutex.acquire(key):
        waiter = asyncio.ensure_future(mutex.acquire(key))
        await asyncio.sleep(0.05)
        assert not waiter.done()
    await (await waiter).release()


async def test_run_inside_its_own_lock_fails_at_once(server, mutex, key):
    with mutex.acquire(key), pytest.raises(MutexLockError, match="wait for itself"):
        mutex.once(key, 3600)
    with mutex.once(key, 86400 * 365):
        assert not mutex.once(key, 86400 * 365)
    awaited = aio.RedisMutex(server.url, **PATIENT)
    async with awaited.acquire(key + "2"):
        with pytest.raises(MutexLockError, match="wait for itself"):
            await awaited.once(key + "2", 3600)


@pytest.mark.parametrize(
    "call",
    [
        lambda mutex, key: mutex.get_or_compute(key, bytes),
        lambda mutex, key: mutex.once(key, 3600),
        lambda mutex, key: mutex.lead(key, lambda guard: None),
        lambda mutex, key: Lock(mutex.redis, key).acquire(),
    ],
)
async def test_call_that_never_reenters_is_advised_to_use_another_key(server, key, call):
    mutex = RedisMutex(server.url, reentrant=True, **PATIENT)
    with mutex.acquire(key), pytest.raises(MutexLockError, match="a key of its own") as caught:
        call(mutex, key)
    assert "reentrant=True" not in str(caught.value)
    mutex = aio.RedisMutex(server.url, reentrant=True, **PATIENT)
    async with mutex.acquire(key):
        with pytest.raises(MutexLockError, match="a key of its own"):
            await call(mutex, key)


BLOCKS = {
    "guard": lambda mutex, key: mutex.acquire(key),
    "try": lambda mutex, key: mutex.acquire(key, blocking=False),
    "block": lambda mutex, key: mutex.acquire_lock(key),
    "keys": lambda mutex, key: mutex.acquire_all([key, f"{key}2"]),
    "share": lambda mutex, key: mutex.acquire(key, limit=1),
}


@pytest.mark.parametrize("block", BLOCKS)
async def test_async_generator_is_called_again_after_break(server, key, transport, block):
    client = redis.asyncio.from_url(server.url)
    mutex = aio.RedisMutex(client, transport=transport, **PATIENT)

    async def rows():
        async with BLOCKS[block](mutex, key):
            try:
                yield
            finally:
                await asyncio.sleep(0.01)

    for _ in range(2):
        async for _ in rows():
            break
    async for _ in rows():
        with pytest.raises(MutexLockError, match=r"wait for itself.*aclosing"):
            await rows().__anext__()
    await end_other_tasks()
    await client.connection_pool.disconnect()
