"""The object that `acquire_lock` returns releases its own acquisition and no other, in whichever
thread or task its block ends."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, contextmanager
from datetime import timedelta
from typing import Any

import fastapi
import httpx
import pytest
import redis

from redismutex import HeldMutex, LockLost, MutexLockError, MutexUnlockError, RedisMutex, aio
from support.locks import leftovers
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, eventually


def test_exit_stacks_release_their_own_lock(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    first, second = ExitStack(), ExitStack()
    one = first.enter_context(mutex.acquire_lock(key))
    two = second.enter_context(mutex.acquire_lock(key + "2"))
    assert (one.key, two.key, mutex.key) == (key, key + "2", key + "2")
    assert conn.get(key) == one.value.encode()
    first.close()
    assert (conn.exists(key), conn.exists(key + "2")) == (0, 1)
    assert (one.key, one.value, two.key, mutex.key) == (None, None, key + "2", key + "2")
    second.close()
    assert (leftovers(conn, key + "2"), mutex.key) == ([], None)


def test_generators_release_their_own_lock(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    def holding(name: str) -> Iterator[HeldMutex]:
        with mutex.acquire_lock(name) as held:
            yield held

    one, two = holding(key), holding(key + "2")
    next(one)
    next(two)
    one.close()
    assert (conn.exists(key), conn.exists(key + "2")) == (0, 1)
    two.close()
    assert leftovers(conn, key + "2") == []


def test_a_block_may_be_left_in_another_thread(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    @contextmanager
    def holding() -> Iterator[None]:
        with mutex.acquire_lock(key):
            yield

    with ThreadPoolExecutor(1) as one, ThreadPoolExecutor(1) as two:
        block = holding()
        one.submit(block.__enter__).result()
        assert conn.exists(key)
        two.submit(block.__exit__, None, None, None).result()
    assert leftovers(conn, key) == []


def test_a_guard_protects_one_block(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    guard = mutex.acquire(key)
    with guard:
        with pytest.raises(MutexLockError, match="another block"):
            guard.__enter__()
        assert conn.exists(key)
    with pytest.raises(MutexUnlockError, match="released already"):
        guard.__enter__()
    guard = mutex.acquire(key, expiry=0.1)
    assert guard.lost.wait(timedelta(seconds=PATIENCE))
    with pytest.raises(LockLost):
        guard.__enter__()


async def test_an_awaited_guard_protects_one_block(server: Server, conn: redis.StrictRedis, key: str) -> None:
    guard = await aio.RedisMutex(server.url, **PATIENT).acquire(key)
    async with guard:
        with pytest.raises(MutexLockError, match="another block"):
            await guard.__aenter__()
        assert conn.exists(key)
    with pytest.raises(MutexUnlockError, match="released already"):
        await guard.__aenter__()


def test_a_thread_that_ended_leaves_its_lock_to_what_it_returned(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str
) -> None:
    with ThreadPoolExecutor(1) as pool:
        held = pool.submit(mutex.acquire_lock, key).result()
    with held:
        assert conn.get(key) == held.value.encode()
    assert leftovers(conn, key) == []


def test_a_pooled_thread_waits_for_the_lock_of_another_request(mutex: RedisMutex, key: str) -> None:
    """The thread holds it already, on behalf of somebody who does not need the thread to release
    it."""
    import contextvars

    def call(function: Any, *args: Any) -> Any:
        """As anyio and asyncio.to_thread hand calls to a thread."""
        return one.submit(contextvars.copy_context().run, function, *args)

    with ThreadPoolExecutor(1) as one:
        first = call(mutex.acquire_lock, key).result()
        second = call(mutex.acquire_lock, key)
        time.sleep(0.1)
        assert not second.done()
        first.release_lock()
        assert second.result(PATIENCE).key == key
        second.result().release_lock()


def test_to_thread_in_and_out(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    async def main() -> None:
        held = await asyncio.to_thread(mutex.acquire_lock, key)
        assert conn.exists(key)
        await asyncio.to_thread(held.release_lock)

    asyncio.run(main())
    assert leftovers(conn, key) == []


def test_a_task_does_not_release_the_lock_of_another(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    """Tasks begin with a copy of the context of the one that made them, which has acquired locks
    before."""

    async def work(name: str, go: asyncio.Event) -> None:
        mutex.acquire_lock(name)
        try:
            await go.wait()
            assert mutex.key == name
        finally:
            mutex.release_lock()

    async def main() -> None:
        with mutex.acquire_lock(key):
            pass
        first, second = asyncio.Event(), asyncio.Event()
        one = asyncio.ensure_future(work(key, first))
        two = asyncio.ensure_future(work(key + "2", second))
        while not conn.exists(key + "2"):
            await asyncio.sleep(0.01)
        first.set()
        await one
        assert (conn.exists(key), conn.exists(key + "2")) == (0, 1)
        second.set()
        await two

    asyncio.run(main())
    assert leftovers(conn, key + "2") == []


def test_a_lock_of_an_earlier_call_is_released_by_the_mutex(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str
) -> None:
    """Each cell of a notebook has a context of its own."""
    import contextvars

    contextvars.Context().run(mutex.acquire_lock, key)
    assert contextvars.Context().run(lambda: mutex.key) == key
    contextvars.Context().run(mutex.release_lock)
    assert leftovers(conn, key) == []


def test_a_failed_acquisition_releases_nobody_else_s_lock(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str
) -> None:
    """`try: mutex.acquire_lock(key) … finally: mutex.release_lock()` in one thread of a pool."""
    import contextvars

    def careless() -> None:
        try:
            mutex.acquire_lock(key, blocking=False)
        finally:
            mutex.release_lock()

    held = contextvars.Context().run(mutex.acquire_lock, key)
    with pytest.raises(MutexUnlockError):
        contextvars.Context().run(careless)
    assert conn.get(key) == held.value.encode()
    held.release_lock()


async def test_sync_dependencies_of_fastapi(conn: redis.StrictRedis, key: str, transport: str) -> None:
    """Each is entered in one thread of a pool and left in another."""
    mutex = RedisMutex(conn, delay=0.05, transport=transport, **PATIENT)
    inside: list[int] = []

    def locked() -> Iterator[HeldMutex]:
        with mutex.acquire_lock(key) as held:
            inside.append(1)
            assert len(inside) == 1
            yield held
            inside.pop()

    app = fastapi.FastAPI()

    @app.get("/")
    def index(held: Any = fastapi.Depends(locked)) -> str:
        time.sleep(0.005)
        assert held.is_valid()
        return str(held.key)

    async with httpx.AsyncClient(
        transport=httpx.ASGITransport(app), base_url="http://app", timeout=PATIENCE
    ) as client:
        answers = await asyncio.gather(*(client.get("/") for _ in range(30)))
    assert [answer.json() for answer in answers] == [key] * 30
    assert leftovers(conn, key) == []


def test_what_acquire_lock_returns_reads_like_the_mutex(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str
) -> None:
    held = mutex.acquire_lock(key)
    assert (held.key, held.value, held.fence) == (mutex.key, mutex.value, mutex.fence)
    assert held.owned and held.is_valid() and not held.lost.is_set()
    assert LONG_LEASE - PATIENCE < held.remaining() <= LONG_LEASE
    assert held.extend(600) is held
    assert held.remaining() > 500
    assert (held.redis, held.expiry, held.transport) == (conn, LONG_LEASE, mutex.transport)
    held.expiry = 9
    assert mutex.expiry == 9
    assert {"key", "expiry", "holder", "acquire"} <= set(dir(held))
    assert not hasattr(held, "nothing_of_the_kind")
    assert held.value not in repr(held)
    assert held.release_lock() is mutex
    assert (held.key, held.value, held.owned) == (None, None, False)
    with pytest.raises(MutexUnlockError):
        held.release_lock()


def test_a_name_given_to_what_acquire_lock_returned(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    """As the tests of 1.0.0 do it: `mutex = mutex.acquire_lock(key)`."""
    again: Any = mutex.acquire_lock(key)
    again.release_lock()
    again.acquire_lock(key + "2")
    assert again.key == key + "2"
    again.release_lock()
    assert leftovers(conn, key + "2") == []


def test_one_acquisition_protects_one_block(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    with mutex.acquire_lock(key) as held:
        with pytest.raises(MutexLockError, match="acquire_lock"):
            with held:
                pytest.fail("it was entered")
        assert held.owned
    with pytest.raises(MutexLockError, match="acquire_lock"):
        with held:
            pytest.fail("it was entered after the release")


def test_an_acquisition_that_nobody_keeps_expires_after_its_thread(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str
) -> None:
    def acquire() -> None:
        mutex.acquire_lock(key, expiry=2)

    mutex.renew = True
    thread = threading.Thread(target=acquire)
    thread.start()
    thread.join()
    eventually(lambda: leftovers(conn, key) == [])


async def test_async_exit_stacks_release_their_own_lock(
    server: Server, conn: redis.StrictRedis, key: str, transport: str
) -> None:
    client = redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=1)
    mutex = aio.RedisMutex(client, transport=transport, **PATIENT)
    first, second = AsyncExitStack(), AsyncExitStack()
    one = await first.enter_async_context(mutex.acquire_lock(key))
    two = await second.enter_async_context(mutex.acquire_lock(key + "2"))
    assert (one.key, two.key, mutex.key) == (key, key + "2", key + "2")
    await first.aclose()
    assert (conn.exists(key), conn.exists(key + "2")) == (0, 1)
    # In another task than that which entered it.
    await asyncio.ensure_future(second.aclose())
    assert (leftovers(conn, key + "2"), mutex.key) == ([], None)
    await client.aclose()


async def test_a_release_after_an_inner_acquisition_spares_the_lock_of_the_outer_async_block(
    server: Server, conn: redis.StrictRedis, key: str
) -> None:
    mutex = aio.RedisMutex(server.url, **PATIENT)
    conn.set(key + "2", "somebody", ex=LONG_LEASE)
    async with mutex.acquire_lock(key):
        with pytest.raises(MutexUnlockError):
            try:
                await mutex.acquire_lock(key + "2", blocking=False)
            finally:
                await mutex.release_lock()
        assert conn.exists(key)


@pytest.fixture
async def held_by_a_fixture(server: Server, key: str) -> Any:
    mutex = aio.RedisMutex(server.url, **PATIENT)
    async with mutex.acquire_lock(key) as held:
        yield held


async def test_a_fixture_of_pytest_asyncio_holds_a_lock(held_by_a_fixture: Any, key: str) -> None:
    assert held_by_a_fixture.owned
    await held_by_a_fixture.extend(LONG_LEASE)
    assert held_by_a_fixture.key == key
