"""`reentrant=True`: a thread or task may acquire a lock that it holds."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
import redis.asyncio

from redismutex import (
    LockLost,
    MutexConfigError,
    MutexLockError,
    MutexUnlockError,
    RedisMutex,
    aio,
    with_redismutex,
)
from support.host import unix_only
from support.locks import leftovers
from support.processes import run_script
from support.waiting import LIMITS, PATIENCE, PATIENT, eventually

SETTINGS = {"reentrant": True, **PATIENT}


@pytest.fixture
def mutex(conn, transport):
    return RedisMutex(conn, transport=transport, **SETTINGS)


@pytest.fixture
async def awaited(server, transport):
    client = redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=1)
    yield aio.RedisMutex(client, transport=transport, **SETTINGS)
    await client.connection_pool.disconnect()


def test_outermost_exit_releases(mutex, conn, key):
    with mutex.acquire(key) as outer:
        with mutex.acquire_lock(key.encode()) as middle, mutex.acquire_lock(key), mutex.try_acquire(key) as inner:
            assert outer.fence == middle.fence == inner.fence
            assert outer.value == middle.value == inner.value
        assert outer.is_valid() and not inner.is_valid() and not inner.lost.is_set()
        assert conn.get(key) == outer.value.encode()
    assert leftovers(conn, key) == []
    with mutex.acquire(key) as again:
        assert again.fence > outer.fence


def test_last_release_frees_the_lock_in_any_order(mutex, conn, key):
    for order in itertools.permutations(range(3)):
        guards = [mutex.acquire(key) for _ in order]
        for index in order:
            assert conn.exists(key) and guards[index].is_valid()
            guards[index].release()
            with pytest.raises(MutexUnlockError, match="released already"):
                guards[index].release()
        assert not conn.exists(key)


def test_release_lock_counts(mutex, conn, key):
    mutex.acquire_lock(key)
    mutex.acquire_lock(key)
    mutex.release_lock()
    assert mutex.is_valid() and conn.exists(key)
    mutex.release_lock()
    assert not conn.exists(key)


def test_dropped_guard_no_longer_counts(mutex, conn, key):
    with mutex.acquire(key):
        mutex.acquire(key)
    assert not conn.exists(key)
    outer, inner = mutex.acquire(key), mutex.acquire(key)
    inner.release()
    del outer
    eventually(lambda: not conn.exists(key))


def test_leak_takes_effect_at_the_last_exit(mutex, conn, key):
    with mutex.acquire(key) as outer:
        mutex.acquire(key).leak()
        assert outer.is_valid()
    assert mutex.try_acquire(key) is None
    with mutex.adopt(key, outer.value) as adopted, mutex.acquire(key) as inner:
        assert inner.fence == adopted.fence
    assert not conn.exists(key)


def test_decorated_functions_call_each_other(conn, key, transport):
    @with_redismutex(conn, key, transport=transport, **SETTINGS)
    def even(depth):
        return [odd(depth - 1), conn.get(key)] if depth else [conn.get(key)]

    @with_redismutex(conn, key, transport=transport, **SETTINGS)
    def odd(depth):
        return even(depth - 1)[0]

    first, second = even(4)
    assert first == second and first is not None
    assert leftovers(conn, key) == []


def test_run_of_once_is_reentered(mutex, conn, key):
    with mutex.once(key, 3600) as turn:
        with mutex.acquire(key) as inner:
            assert inner.fence == turn.fence
        assert turn.is_valid()
    assert not conn.exists(key)


def test_both_mutexes_must_be_reentrant(mutex, conn, key, transport):
    plain = RedisMutex(conn, transport=transport, **PATIENT)
    for outer, inner in ((mutex, plain), (plain, mutex)):
        with outer.acquire(key), pytest.raises(MutexLockError, match="reentrant=True"):
            inner.acquire(key)


def test_other_database_and_prefix_are_other_locks(server, mutex, conn, key, transport):
    other = redis.StrictRedis(host="127.0.0.1", port=server.port, db=2)
    with mutex.acquire(key), RedisMutex(other, transport=transport, **SETTINGS).acquire(key):
        assert other.exists(key)
        with RedisMutex(conn, transport=transport, prefix="p:", **SETTINGS).acquire(key):
            assert conn.exists(f"p:{key}")


def test_key_of_another_tenant_is_another_lock(server, conn, key):
    class TenantClient(redis.StrictRedis):
        def execute_command(self, command, name, *args, **options):
            return super().execute_command(command, tenant + name, *args, **options)

    mutex = RedisMutex(TenantClient(host="127.0.0.1", port=server.port, db=1), **SETTINGS)
    tenant = "a:"
    with mutex.acquire(key), mutex.acquire(key):
        tenant = "b:"
        with mutex.acquire(key):
            assert conn.exists(f"a:{key}", f"b:{key}") == 2


def test_other_threads_do_not_inherit(mutex, key):
    found = []
    with mutex.acquire(key):
        context = contextvars.copy_context()
        thread = threading.Thread(target=context.run, args=(lambda: found.append(mutex.try_acquire(key)),))
        thread.start()
        thread.join()
    assert found == [None]


def test_next_call_in_a_pool_thread_does_not_inherit(mutex, key):
    with ThreadPoolExecutor(1) as pool, pool.submit(mutex.acquire, key).result():
        assert pool.submit(mutex.try_acquire, key).result() is None


CHILDREN = (
    LIMITS
    + """
import os, sys, warnings
import redis, redismutex
# Python warns of a fork beside threads, and gevent of a late patch.
warnings.simplefilter("ignore")
url, key = sys.argv[1:]
for transport in ("native", "client"):
    mutex = redismutex.RedisMutex(redis.Redis.from_url(url), reentrant=True, transport=transport, **PATIENT)
    with mutex.acquire(key), mutex.acquire(key) as inner:
        if os.fork() == 0:
            os._exit(0 if mutex.try_acquire(key) is None and not inner.is_valid() else 1)
        assert os.wait()[1] == 0
        assert mutex.holder(key).value == inner.value

from gevent import monkey, spawn
monkey.patch_all(ssl=False)
mutex = redismutex.RedisMutex(redis.Redis.from_url(url), reentrant=True, **PATIENT)
with mutex.acquire(key), mutex.acquire(key):
    assert spawn(mutex.try_acquire, key).get() is None
"""
)


@unix_only
def test_forked_children_and_greenlets_do_not_inherit(server, key):
    done = run_script(CHILDREN, server.url, key)
    assert done.returncode == 0, done.stderr


def test_lost_lock_is_not_reentered(mutex, conn, key):
    mutex.on_lost = "log"
    outer, inner = mutex.acquire_lock(key), mutex.acquire(key)
    conn.delete(key)
    with pytest.raises(LockLost):
        inner.extend(60)
    assert outer.lost.is_set()
    for acquire in (mutex.acquire, mutex.try_acquire, mutex.acquire_lock):
        with pytest.raises(LockLost, match="outer acquisition"):
            acquire(key)
    for guard in (inner, outer):
        with pytest.raises(LockLost):
            guard.release()
    mutex.acquire(key).release()


def test_expired_lock_is_not_reentered(mutex, key):
    outer = mutex.acquire(key)
    # On a loaded machine, this lease may end before the reply arrives.
    with contextlib.suppress(LockLost):
        outer.extend(0.1)
    assert outer.lost.wait(PATIENCE)
    with pytest.raises(LockLost):
        mutex.acquire(key)


@pytest.mark.parametrize("outer", [{}, {"shared": True}])
def test_nested_read_does_not_queue_behind_a_writer(server, mutex, conn, key, outer):
    with ThreadPoolExecutor(1) as pool:
        with mutex.acquire(key, **outer) as held:
            writer = pool.submit(RedisMutex(server.url, **PATIENT).acquire, key)
            eventually(lambda: conn.exists(f"redismutex:{{{key}}}:queue"))
            with mutex.acquire(key, shared=True, blocking=False) as inner:
                assert inner.fence == held.fence
        writer.result().release()


@pytest.mark.parametrize(
    ("outer", "inner", "message"),
    [
        ({"shared": True}, {}, "as a read lock, so acquiring it as a write lock"),
        ({"limit": 5}, {"limit": 5, "permits": 2}, "as 1 of 5 permits, so acquiring it as 2 of 5"),
        ({"limit": 5}, {"limit": 4}, "as 1 of 4 permits"),
        ({"limit": 5}, {"shared": True}, "as a read lock could"),
        ({}, {"limit": 5}, "as a write lock, so"),
    ],
)
@pytest.mark.parametrize("transport", ["native"])
def test_nested_acquisition_of_another_share_is_refused(mutex, conn, key, outer, inner, message):
    with mutex.acquire(key, **outer) as held:
        with pytest.raises(MutexLockError, match=message):
            mutex.acquire(key, **inner)
        with mutex.acquire(key, **outer) as same:
            assert same.fence == held.fence and mutex.holder(key).count == 1
    assert not conn.exists(key)


def test_downgrade_needs_the_only_guard(mutex, key):
    with mutex.acquire(key) as outer:
        with mutex.acquire(key) as inner, pytest.raises(MutexLockError, match="cannot be downgraded"):
            inner.downgrade()
        outer.downgrade()
        with pytest.raises(MutexLockError, match="as a read lock"):
            mutex.acquire(key)
        with mutex.acquire(key, shared=True) as reader:
            assert reader.fence == outer.fence


async def test_task_reenters(awaited, conn, key):
    outer = await awaited.acquire(key)
    async with awaited.acquire_lock(key) as middle, awaited.acquire_lock(key):
        await outer.release()
        async with await awaited.try_acquire(key, shared=True) as inner:
            assert outer.fence == middle.fence == inner.fence
        assert conn.exists(key) and not await inner.lost
    assert leftovers(conn, key) == []


async def test_child_tasks_do_not_inherit(awaited, key):
    async with awaited.acquire(key) as outer:
        assert await asyncio.gather(awaited.try_acquire(key), awaited.try_acquire(key)) == [None, None]
        waiter = asyncio.ensure_future(awaited.acquire(key))
        await awaited.holder(key)
    async with await waiter as later:
        assert later.fence > outer.fence


async def test_task_does_not_reenter_a_lost_lock(awaited, conn, key):
    outer, inner = await awaited.acquire(key), await awaited.acquire(key)
    conn.delete(key)
    with pytest.raises(LockLost):
        await outer.extend(60)
    assert await inner.lost
    for attempt in (lambda: awaited.acquire(key), inner.release, outer.release):
        with pytest.raises(LockLost):
            await attempt()


async def test_decorated_coroutine_recurses(server, conn, key):
    @with_redismutex(server.url, key, **SETTINGS)
    async def descend(depth):
        return {conn.get(key)} | (await descend(depth - 1) if depth else set())

    (value,) = await descend(3)
    assert value is not None and leftovers(conn, key) == []


def test_other_text_is_no_value_for_reentrant(conn):
    with pytest.raises(MutexConfigError, match="reentrant is True or False"):
        RedisMutex(conn, reentrant="maybe")
