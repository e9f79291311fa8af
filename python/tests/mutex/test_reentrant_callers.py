"""Who may re-enter a lock: pools, asyncio's helpers, and clients that are made for each call."""

import asyncio
import multiprocessing.pool
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis.asyncio

from redismutex import BlockTimeExceedError, MutexLockError, RedisMutex, aio
from support.django_project import Project
from support.processes import run_script
from support.waiting import LONG_LEASE, PATIENCE, eventually

SETTINGS = {"reentrant": True, "expiry": LONG_LEASE}


@pytest.fixture
def mutex(conn, transport):
    return RedisMutex(conn, transport=transport, **SETTINGS)


def test_django_cache_reenters_under_gevent(server, tmp_path):
    project = Project(tmp_path, server.url)
    manage = tmp_path / "manage.py"
    manage.write_text("from gevent import monkey\nmonkey.patch_all()\n" + manage.read_text())
    project.script("""
import gevent, os, redis
from redismutex import RedisMutex
from redismutex.django import cache_lock, with_cache_lock

settings = {"reentrant": True, "expiry": 60, "blocking": False}
other = with_cache_lock("gevent", on_busy="skip", **settings)(lambda: "ran")
with cache_lock("gevent", **settings) as outer, cache_lock("gevent", **settings) as inner:
    assert inner.fence == outer.fence
    assert (other(), gevent.spawn(other).get()) == ("ran", None)
    assert RedisMutex(redis.from_url(os.environ["TEST_URL"]), **settings).acquire(outer.key).fence == outer.fence
""")


def test_equal_clients_reenter_on_either_transport(server, mutex, key):
    with mutex.acquire(key) as outer:
        for settings in ({"transport": "client"}, {"transport": "native"}, {"after_failover": "grant_at_once"}):
            with RedisMutex(server.client(), **settings, **SETTINGS).acquire(key) as inner:
                assert inner.fence == outer.fence


@pytest.mark.parametrize(
    "run",
    [
        lambda pool, call: [pool.apply(call, [0]) for _ in range(3)],
        lambda pool, call: pool.map(call, range(3), chunksize=3),
        lambda pool, call: pool.starmap(call, [[0]] * 3, chunksize=3),
        lambda pool, call: list(pool.imap(call, range(3))),
    ],
)
def test_each_call_in_a_multiprocessing_thread_pool_is_a_caller(mutex, key, run):
    def call(_):
        guard = mutex.try_acquire(key)
        return guard and (guard, mutex.try_acquire(key))

    with multiprocessing.pool.ThreadPool(1) as pool:
        (outer, inner), *later = run(pool, call)
    assert inner.fence == outer.fence and later == [None, None]
    inner.release()
    outer.release()


OTHER_POOLS = """
import sys
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
import redismutex
url, key = sys.argv[1:]
mutex, kept = redismutex.RedisMutex(url, reentrant=True, expiry=60), []

def call(name):
    kept.extend(mutex.try_acquire(key + name) for _ in range(2))
    return [guard is not None for guard in kept[-2:]]

expected = [[True, True], [False, False]]
with ProcessPoolExecutor(1, get_context("fork")) as pool:
    assert list(pool.map(call, "aa")) == list(pool.map(call, "bb", chunksize=2)) == expected

from gevent.threadpool import ThreadPool, ThreadPoolExecutor
pool = ThreadPool(1)
assert [pool.apply(call, "c") for _ in range(2)] == expected
assert list(ThreadPoolExecutor(1).map(call, "dd")) == expected
"""


def test_each_call_in_a_process_pool_or_a_pool_of_gevent_is_a_caller(server, key):
    done = run_script(OTHER_POOLS, server.url, key, timeout=PATIENCE)
    assert done.returncode == 0, done.stderr


def test_initializer_and_callback_of_an_executor_are_callers(mutex, key):
    kept, go = [], threading.Event()

    def callback(_):
        with mutex.acquire(f"{key}:2"):
            kept.append([mutex.try_acquire(name) is not None for name in (key, f"{key}:1", f"{key}:2")])

    with ThreadPoolExecutor(1, initializer=lambda: kept.append(mutex.acquire(key))) as pool:
        future = pool.submit(lambda: go.wait(PATIENCE) and (mutex.try_acquire(key), mutex.acquire(f"{key}:1")))
        future.add_done_callback(callback)
        go.set()
    assert future.result()[0] is None and kept[1] == [False, False, True]


def test_later_acquire_lock_in_a_pool_waits(mutex, key):
    with ThreadPoolExecutor(1) as pool, pool.submit(mutex.acquire_lock, key).result():
        with pytest.raises(BlockTimeExceedError):
            pool.submit(mutex.acquire_lock, key, block_time=0.05).result()


@pytest.mark.parametrize("helper", [lambda it: asyncio.wait_for(it, PATIENCE), asyncio.gather, asyncio.shield])
async def test_acquire_lock_through_a_helper_belongs_to_its_caller(server, conn, key, helper):
    mutex = aio.RedisMutex(server.url, **SETTINGS)
    await helper(mutex.acquire_lock(key))
    fence = mutex.fence
    await helper(mutex.acquire_lock(key))
    async with mutex.acquire(key, blocking=False) as inner:
        assert inner.fence == mutex.fence == fence
        assert await asyncio.create_task(mutex.try_acquire(key)) is None
    await mutex.release_lock()
    await mutex.release_lock()
    assert not conn.exists(key)


def test_acquire_all_takes_a_share_beside_its_callers(conn, key, transport):
    mutex, other = RedisMutex(conn, transport=transport, expiry=LONG_LEASE), f"{key}:2"
    with mutex.acquire(key, shared=True):
        conn.set(other, "busy", px=200)
        with mutex.acquire_all([key, other], shared=True, block_time=PATIENCE) as guard:
            assert mutex.holder(key).count == 2
            assert guard.values[other] == mutex.holder(other).holders[0].value
    with mutex.acquire(key, limit=1), pytest.raises(MutexLockError, match="wait for itself") as caught:
        mutex.acquire_all([key, other], limit=1, block_time=None)
    assert caught.value.key == key
    eventually(lambda: not conn.exists(other), PATIENCE)


async def test_acquire_all_of_a_task_takes_a_share_beside_its_own(server, key, transport):
    client = redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=1)
    mutex = aio.RedisMutex(client, transport=transport, expiry=LONG_LEASE, limit=2, block_time=None)
    async with mutex.acquire(key), mutex.acquire_all([key, f"{key}:2"]):
        with pytest.raises(MutexLockError, match="wait for itself"):
            await mutex.acquire_all([key])
    await client.connection_pool.disconnect()
