"""`aio.RedisMutex`: which task owns a lock, cancellation, and event loops."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import time
from collections.abc import AsyncIterator
from typing import Any
from unittest import mock

import pytest
import redis
import redis.asyncio

from redismutex import (
    BlockTimeExceedError,
    LockLost,
    MutexConfigError,
    MutexLockError,
    MutexUnlockError,
    with_redismutex,
)
from redismutex._transport.event_loop import LoopConnections
from redismutex.aio import RedisMutex
from support.host import unix_only
from support.locks import leftovers, renewed
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, SHORT_LEASE, eventually, eventually_async


@pytest.fixture
async def client(server: Server) -> AsyncIterator[redis.asyncio.Redis]:
    client = redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=1, **server.timeouts)
    yield client
    # What is given back in the background would open a connection of a client that is closed.
    background = asyncio.all_tasks() - {asyncio.current_task()}
    for task in background:
        task.cancel()
    await asyncio.gather(*background, return_exceptions=True)
    await client.aclose()


@pytest.fixture
async def mutex(client: redis.asyncio.Redis, transport: str) -> RedisMutex:
    return RedisMutex(client, transport=transport, delay=0.1, **PATIENT)


async def test_async_with(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    async with mutex.acquire_lock(key) as held:
        assert held.key == key
        assert mutex.key == key
        assert conn.get(key) == mutex.value.encode()
        assert mutex.fence is not None
        assert LONG_LEASE - PATIENCE < mutex.remaining() < LONG_LEASE
        assert mutex.owned
    assert (mutex.key, mutex.value, mutex.owned) == (None, None, False)
    assert leftovers(conn, key) == []


async def test_awaited(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    assert (await mutex.acquire_lock(key)).key == key
    assert await mutex.release_lock() is mutex
    with pytest.raises(MutexUnlockError):
        await mutex.release_lock()
    guard = await mutex.acquire(key)
    assert mutex.key is None
    assert await mutex.try_acquire(key) is None
    holder = await mutex.holder(key)
    assert holder is not None
    assert (holder.value, holder.fence) == (guard.value, guard.fence)
    await guard.extend(600)
    assert guard.remaining() > 500
    await guard.release()
    with pytest.raises(MutexUnlockError):
        await guard.release()
    async with mutex.acquire(key) as guard:
        assert guard.is_valid()
    assert not guard.is_valid()
    assert await mutex.holder(key) is None
    assert leftovers(conn, key) == []


async def test_tasks_exclude_each_other(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    inside, most, fences = 0, 0, []

    async def work() -> None:
        nonlocal inside, most
        async with mutex.acquire_lock(key):
            inside += 1
            most = max(most, inside)
            fences.append(mutex.fence)
            await asyncio.sleep(0.01)
            inside -= 1

    await asyncio.gather(*(work() for _ in range(10)))
    assert most == 1
    assert len(fences) == 10
    assert fences == sorted(set(fences))
    assert leftovers(conn, key) == []


async def test_a_task_sees_only_what_is_its_own(mutex: RedisMutex, key: str) -> None:
    async def other() -> Any:
        with pytest.raises(MutexUnlockError):
            await mutex.release_lock()
        return mutex.key

    async with mutex.acquire_lock(key):
        assert await asyncio.ensure_future(other()) is None
        with pytest.raises(MutexLockError):
            await mutex.acquire_lock(key)
        async with mutex.acquire_lock(key + "2"):
            assert mutex.key == key + "2"
        assert mutex.key == key


async def given_to(run: str, acquisition: Any) -> Any:
    if run == "wait_for":
        return await asyncio.wait_for(acquisition, PATIENCE)
    if run == "gather":
        return (await asyncio.gather(acquisition))[0]
    return await asyncio.ensure_future(acquisition)


@pytest.mark.parametrize("run", ["wait_for", "gather", "task"])
async def test_a_lock_is_the_caller_s_whoever_awaits_it(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str, run: str
) -> None:
    """Whatever these wrap it into, a task of its own or not, is gone when they return."""
    assert (await given_to(run, mutex.acquire_lock(key))).key == key
    gc.collect()
    assert mutex.key == key
    assert conn.get(key) == mutex.value.encode()
    with pytest.raises(MutexLockError):
        await given_to(run, mutex.acquire_lock(key))
    await mutex.release_lock()
    assert leftovers(conn, key) == []


def test_acquire_lock_needs_a_task_to_lock_for(server: Server, key: str) -> None:
    mutex = RedisMutex(server.url)
    with pytest.raises(RuntimeError):
        mutex.acquire_lock(key)

    async def main() -> None:
        failed = asyncio.get_running_loop().create_future()

        def call() -> None:
            try:
                mutex.acquire_lock(key)
            except RuntimeError as error:
                failed.set_result(str(error))

        asyncio.get_running_loop().call_soon(call)
        assert "acquire(key)" in await failed

    asyncio.run(main())


async def test_an_acquisition_makes_a_task(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    guard = await asyncio.create_task(mutex.acquire(key))
    assert guard.is_valid()
    task = asyncio.create_task(mutex.acquire(key))
    assert "Acquisition" in repr(task)
    await asyncio.sleep(0.05)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    await guard.release()
    # A waiter that is cancelled during a request leaves the queue in the background.
    await eventually_async(lambda: leftovers(conn, key) == [])


async def heartbeat(guard: Any) -> None:
    while True:
        await guard.extend(LONG_LEASE)


async def test_a_release_wins_over_an_extension(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    """Its caller is cancelled, but that has not come through when the block ends."""
    for _ in range(20):
        async with mutex.acquire(key) as guard:
            beating = asyncio.ensure_future(heartbeat(guard))
            await asyncio.sleep(0.003)
            beating.cancel()
        assert leftovers(conn, key) == []
        with pytest.raises((asyncio.CancelledError, MutexUnlockError)):
            await beating
    async with mutex.acquire(key) as guard:
        beating = asyncio.ensure_future(heartbeat(guard))
        await asyncio.sleep(0.01)
    with pytest.raises(MutexUnlockError):
        await asyncio.wait_for(beating, PATIENCE)
    assert leftovers(conn, key) == []


@pytest.mark.timed
async def test_a_leak_wins_over_an_extension(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    mutex.renew, mutex.expiry = True, 1
    begin = time.monotonic()
    guard = await mutex.acquire(key)
    extending = asyncio.ensure_future(guard.extend(1.5))
    await asyncio.sleep(0)
    guard.leak()
    await asyncio.gather(extending, return_exceptions=True)
    del guard, extending
    gc.collect()
    await eventually_async(lambda: not conn.exists(key))
    # It has expired, and was not released.
    assert time.monotonic() - begin >= 0.99


@pytest.mark.timed
async def test_an_extension_to_less_is_renewed_in_time(mutex: RedisMutex, key: str) -> None:
    mutex.renew = True
    async with mutex.acquire(key) as guard:
        await asyncio.sleep(0.05)
        await guard.extend(SHORT_LEASE)
        await eventually_async(renewed(guard))


async def test_a_guard_thrown_away_is_given_back(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    for renew in (False, True):
        mutex.renew = renew
        guard = await mutex.acquire(key)
        del guard
        gc.collect()
        await eventually_async(lambda: leftovers(conn, key) == [])


def test_a_guard_is_awaited_in_its_own_loop(server: Server, conn: redis.StrictRedis, key: str) -> None:
    """In another one nobody reads its connection."""
    held: list[Any] = []

    async def acquire() -> None:
        held.append(await RedisMutex(server.url, **PATIENT).acquire(key))

    async def use(what: str) -> None:
        guard = held[0]
        work = {"extend": lambda: guard.extend(LONG_LEASE), "release": guard.release, "lost": guard.lost.wait}[what]
        await asyncio.wait_for(work(), PATIENCE)

    first = asyncio.new_event_loop()
    first.run_until_complete(acquire())
    for what in ("lost", "extend", "release"):
        with pytest.raises(RuntimeError, match="another event loop"):
            asyncio.run(use(what))
    first.run_until_complete(asyncio.sleep(0))
    first.close()
    held.clear()
    # Free-threaded Python keeps the lambdas above, which know the guard, until a collection.
    gc.collect()
    eventually(lambda: leftovers(conn, key) == [])


async def test_extensions_take_turns(mutex: RedisMutex, key: str) -> None:
    async with mutex.acquire(key) as guard:
        await asyncio.gather(*(guard.extend(600 + number) for number in range(5)))
        assert guard.remaining() > 500


@pytest.mark.timed
async def test_a_release_cancelled_before_its_turn_gives_back(own_server: Any, key: str) -> None:
    server = own_server()
    guard = await RedisMutex(server.url, **PATIENT).acquire(key)
    server.signal("SIGSTOP")
    try:
        extending = asyncio.ensure_future(guard.extend(LONG_LEASE))
        await asyncio.sleep(0.05)
        releasing = asyncio.ensure_future(guard.release())
        await asyncio.sleep(0)
        extending.cancel()
        releasing.cancel()
        await asyncio.gather(extending, releasing, return_exceptions=True)
    finally:
        server.signal("SIGCONT")
    await eventually_async(lambda: leftovers(server.client(), key) == [])


async def test_busy(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    conn.set(key, "somebody", ex=LONG_LEASE)
    mutex.block_time = 0.3
    with pytest.raises(BlockTimeExceedError):
        await mutex.acquire_lock(key)
    mutex.blocking = False
    with pytest.raises(MutexLockError, match=key):
        await mutex.acquire_lock(key)
    assert leftovers(conn, key) == [key]


@pytest.mark.parametrize("after", [0.0, 0.001, 0.01, 0.2])
async def test_cancelling_leaves_nothing(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str, after: float
) -> None:
    async with mutex.acquire(key):
        task = asyncio.ensure_future(mutex.acquire(key + "-free"))
        waiter = asyncio.ensure_future(mutex.acquire(key))
        await asyncio.sleep(after)
        for one in (task, waiter):
            one.cancel()
        outcomes = await asyncio.gather(task, waiter, return_exceptions=True)
        assert isinstance(outcomes[1], asyncio.CancelledError)
        del outcomes, task, one
        gc.collect()
        await eventually_async(lambda: leftovers(conn, key + "-free") + leftovers(conn, key) == [key])
    async with mutex.acquire(key):
        pass
    assert leftovers(conn, key) == []


async def test_cancellation_that_the_client_swallows_ends_the_wait(client, conn, key):
    is_sending, execute = asyncio.Event(), client.execute_command

    async def swallow_once(*args, **options):
        if args[0].startswith("EVAL") and not is_sending.is_set():
            is_sending.set()
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(PATIENCE)
        return await execute(*args, **options)

    client.execute_command = swallow_once
    conn.set(key, "somebody", ex=LONG_LEASE)
    waiter = asyncio.ensure_future(RedisMutex(client, transport="client").acquire(key))
    await is_sending.wait()
    waiter.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiter
    await eventually_async(lambda: leftovers(conn, key) == [key])


async def test_wait_for_gives_up_in_time(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    conn.set(key, "somebody", ex=LONG_LEASE)
    begin = time.monotonic()
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(mutex.acquire(key), 0.2)
    assert 0.2 <= time.monotonic() - begin < PATIENCE
    await eventually_async(lambda: leftovers(conn, key) == [key])


async def test_the_body_s_error_comes_first(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    with pytest.raises(KeyError):
        async with mutex.acquire_lock(key):
            raise KeyError(key)
    assert leftovers(conn, key) == []
    with pytest.raises(KeyError):
        async with mutex.acquire_lock(key):
            conn.delete(key)
            raise KeyError(key)
    with pytest.raises(LockLost):
        async with mutex.acquire_lock(key):
            conn.delete(key)


@pytest.mark.timed
async def test_loss_by_the_clock(mutex: RedisMutex, key: str) -> None:
    async with mutex.acquire(key) as guard:
        assert not guard.lost.is_set()
    begin = time.monotonic()
    guard = await mutex.acquire(key, expiry=0.3)
    assert await asyncio.wait_for(guard.lost.wait(), PATIENCE)
    assert time.monotonic() - begin > 0.29
    assert guard.lost.is_set()
    with pytest.raises(LockLost):
        await guard.extend(5)


async def test_a_release_ends_the_wait_for_a_loss(mutex: RedisMutex, key: str) -> None:
    guard = await mutex.acquire(key)
    waiter = asyncio.ensure_future(guard.lost.wait())
    await asyncio.sleep(0.05)
    await guard.release()
    assert await asyncio.wait_for(waiter, PATIENCE) is False


# On Windows a thread reads the sockets, so the loop does not know which turn follows an input.
@unix_only
async def test_release_does_not_wait_for_the_loop_because_of_a_sleeping_waiter(server: Server, key: str) -> None:
    mutex = RedisMutex(server.url, **PATIENT)

    async def take_turn() -> None:
        async with mutex.acquire(key):
            pass

    guard = await mutex.acquire(key)
    waiter = asyncio.create_task(take_turn())
    await asyncio.sleep(0)
    # Its reply is the input after which the release is the first operation.
    await guard.extend(LONG_LEASE)
    with mock.patch.object(LoopConnections, "_turn_soon", side_effect=AssertionError):
        await guard.release()
    await waiter


async def test_decorated_coroutine(client: redis.asyncio.Redis, conn: redis.StrictRedis, key: str) -> None:
    @with_redismutex(client, key, **PATIENT)
    async def locked(word: str) -> str:
        """What it does."""
        assert conn.exists(key)
        await asyncio.sleep(0.01)
        return word

    assert await asyncio.gather(locked("a"), locked("b")) == ["a", "b"]
    assert (locked.__name__, locked.__doc__) == ("locked", "What it does.")
    assert leftovers(conn, key) == []


async def test_the_client_of_the_blocking_kind_does_too(conn: redis.StrictRedis, key: str) -> None:
    mutex = RedisMutex(conn, **PATIENT)
    assert mutex.transport == "native"
    async with mutex.acquire_lock(key):
        assert conn.exists(key)
    with pytest.raises(MutexConfigError, match="asyncio"):
        RedisMutex(conn, transport="client")
