"""`acquire_all`: several keys under one guard, all or none."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import threading
import time
from concurrent import futures
from concurrent.futures import ThreadPoolExecutor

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
from support.host import unix_only
from support.waiting import PATIENCE, PATIENT, SHORT_LEASE, end_other_tasks, eventually, eventually_async

SETTINGS = {**PATIENT, "delay": 0.05}


@pytest.fixture
def mutex(conn, transport):
    return RedisMutex(conn, transport=transport, **SETTINGS)


@pytest.fixture
async def awaited(server, transport):
    client = redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=1)
    yield aio.RedisMutex(client, transport=transport, **SETTINGS)
    await end_other_tasks()
    await client.connection_pool.disconnect()


@pytest.fixture
def keys(key):
    return [f"{key}:{name}" for name in "abc"]


@pytest.fixture
def other(server):
    return RedisMutex(server.url, **SETTINGS)


def is_awaited(conn, key):
    return conn.exists(f"redismutex:{{{key}}}:queue")


def test_keys_are_sorted_and_each_has_a_fence(mutex, conn, keys):
    a, b, c = keys
    with mutex.acquire_all(iter([c, a, b, a.encode(), c])) as guard:
        assert guard.keys == (a, b, c)
        assert guard.fences == {key: mutex.holder(key).fence for key in (a, b, c, a.encode())}
        assert all(conn.get(key) == guard.values[key].encode() for key in keys)
        assert guard.is_valid() and guard.values[a] not in repr(guard)
        guard.extend(50)
        assert 0 < guard.remaining() <= 50 and all(conn.pttl(key) <= 50_000 for key in keys)
    assert conn.exists(*keys) == 0 and not guard.is_valid() and not guard.lost.wait()
    with pytest.raises(MutexUnlockError, match="released already"):
        guard.release()


def test_prefix_and_settings_of_the_call(mutex, conn, key):
    mutex.prefix = f"{key}:"
    with mutex.acquire_all([2, 10], expiry=40, limit=2) as first, mutex.acquire_all([3], shared=True):
        assert first.keys == (f"{key}:10", f"{key}:2") and set(first.fences) == {2, 10}
        assert first.remaining() <= 40
        with ThreadPoolExecutor(1) as pool, pool.submit(mutex.acquire_all, [10, 2], limit=2).result():
            assert mutex.holder(2).count == mutex.holder(10).count == 2
    assert conn.exists(*first.keys) == 0


@pytest.mark.parametrize(
    ("keys", "kind", "message"),
    [
        ("ab", TypeError, "list of keys"),
        (b"ab", TypeError, "list of keys"),
        (7, TypeError, "list of keys"),
        ([], MutexConfigError, "at least one key"),
        (["a", None], TypeError, "a key is"),
    ],
)
async def test_bad_keys_are_refused(server, keys, kind, message):
    with pytest.raises(kind, match=message):
        RedisMutex(server.url, **PATIENT).acquire_all(keys)
    with pytest.raises(kind, match=message):
        await aio.RedisMutex(server.url, **PATIENT).acquire_all(keys)


@pytest.mark.parametrize(
    ("options", "kind"), [({"blocking": False}, MutexLockError), ({"block_time": 0.1}, BlockTimeExceedError)]
)
def test_busy_key_leaves_none_held(mutex, conn, keys, options, kind):
    conn.set(keys[1], "other")
    with pytest.raises(kind) as caught:
        mutex.acquire_all(keys, **options)
    assert caught.value.key == keys[1]
    eventually(lambda: conn.exists(*keys) == 1)


def test_all_keys_share_one_time_limit(conn, key, transport):
    """Each key is free within the limit of the one before, but the last only after two minutes."""
    keys = [f"{key}:{index:03}" for index in range(1, 400)]
    with conn.pipeline() as pipeline:
        for index, name in enumerate(keys, 1):
            pipeline.set(name, "other", px=300 * index)
        pipeline.execute()
    with pytest.raises(BlockTimeExceedError):
        RedisMutex(conn, transport=transport, **SETTINGS).acquire_all(keys, block_time=0.4)
    conn.delete(*keys)


def test_earlier_keys_are_renewed_only_during_the_wait(server, conn, keys, other):
    """Runs both transports at once, because each waits for a renewal."""
    pairs = {name: [f"{keys[0]}:{name}", f"{keys[1]}:{name}"] for name in ("native", "client")}
    with ThreadPoolExecutor(2) as pool:
        with other.acquire_all(last for _, last in pairs.values()):
            waits = [
                pool.submit(RedisMutex(conn, transport=name, **SETTINGS).acquire_all, pair, expiry=SHORT_LEASE)
                for name, pair in pairs.items()
            ]
            ends = {}
            for first, last in pairs.values():
                eventually(lambda last=last: is_awaited(conn, last))
                ends[first] = conn.pttl(first) / 1000 + time.monotonic()
            for first, end in ends.items():
                eventually(lambda first=first, end=end: time.monotonic() + conn.pttl(first) / 1000 > end + 1)
        guards = [wait.result() for wait in waits]
    for guard in guards:
        # A lease this short may end before the next key is extended.
        with contextlib.suppress(LockLost):
            guard.extend(0.2)
    eventually(lambda: conn.exists(*ends) == 0)


@pytest.mark.timed
def test_max_hold_runs_during_the_wait(mutex, conn, keys):
    conn.set(keys[1], "other")
    mutex.max_hold = 1
    with ThreadPoolExecutor(1) as pool:
        call = pool.submit(mutex.acquire_all, keys[:2], expiry=1, block_time=5)
        eventually(lambda: call.done() or is_awaited(conn, keys[1]))
        futures.wait([call], timeout=2)
        conn.delete(keys[1])
    with pytest.raises(LockLost) as caught:
        call.result()
    assert caught.value.key == keys[0]
    eventually(lambda: conn.exists(*keys) == 0)


def test_opposite_orders_do_not_deadlock(mutex, keys):
    def work(order):
        fences = []
        for _ in range(5):
            with mutex.acquire_all(order) as guard:
                fences.append(tuple(guard.fences[key] for key in keys))
        return fences

    with ThreadPoolExecutor(2) as pool:
        fences = sorted(fence for some in pool.map(work, (keys, keys[::-1])) for fence in some)
    # Two holders at once could have got their fences in different orders for different keys.
    assert all(list(column) == sorted(set(column)) for column in zip(*fences))


@unix_only
def test_keyboard_interrupt_leaves_none_held(mutex, conn, keys, other):
    def interrupt():
        eventually(lambda: is_awaited(conn, keys[2]))
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    blocker = other.acquire(keys[2])
    before = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    try:
        # `caught` keeps the traceback, and with it every local variable of the call.
        with pytest.raises(KeyboardInterrupt) as caught:
            threading.Thread(target=interrupt).start()
            mutex.acquire_all(keys)
        eventually(lambda: conn.exists(*keys) == 1)
        assert caught.traceback and blocker.is_valid()
    finally:
        signal.signal(signal.SIGUSR1, before)


def test_loss_of_one_key_is_the_loss_of_the_guard(mutex, conn, keys):
    with pytest.raises(LockLost) as caught, mutex.acquire_all(keys) as guard:
        conn.set(keys[1], "other")
        with pytest.raises(LockLost):
            guard.extend(60)
        assert guard.lost.is_set() and guard.lost.wait(PATIENCE)
        assert not guard.is_valid() and guard.remaining() == 0
    assert caught.value.key == keys[1]
    assert conn.mget(keys) == [None, b"other", None]


def test_guard_that_was_lost_before_its_block_releases_the_rest(mutex, conn, keys):
    guard = mutex.acquire_all(keys)
    conn.delete(keys[1])
    with pytest.raises(LockLost):
        guard.extend(60)
    with pytest.raises(LockLost, match="before the block"), guard:
        pytest.fail("the block ran")
    eventually(lambda: conn.exists(*keys) == 0)


def test_dropped_guard_releases_and_leaked_guard_does_not(mutex, conn, keys):
    mutex.acquire_all(keys)
    with mutex.acquire_all(keys) as guard:
        guard.leak()
    for key in keys:
        mutex.adopt(key, guard.values[key]).release()


def test_nested_call_fails_at_once(mutex, conn, keys):
    with mutex.acquire_all(keys), pytest.raises(MutexLockError, match="wait for itself"):
        mutex.acquire(keys[1])
    with mutex.acquire(keys[1]), pytest.raises(MutexLockError, match="wait for itself"):
        mutex.acquire_all(keys)
    assert conn.exists(*keys) == 0


def test_reentrant_mutex_counts_each_key(conn, keys, transport):
    mutex = RedisMutex(conn, transport=transport, reentrant=True, **SETTINGS)
    a, b, c = keys
    with mutex.acquire(b) as outer:
        with mutex.acquire_all([a, b]) as guard, mutex.acquire(a) as inner, mutex.acquire_all([b, a]):
            assert guard.fences == {a: inner.fence, b: outer.fence}
        assert conn.exists(a) == 0 and conn.exists(b) == 1
        conn.set(c, "other")
        with pytest.raises(MutexLockError) as caught:
            mutex.acquire_all([b, c], blocking=False)
    assert caught.value.key == c and conn.exists(b) == 0


async def test_task_holds_several_keys(awaited, conn, keys):
    async with awaited.acquire_all(reversed(keys)) as guard:
        assert guard.keys == tuple(keys) and conn.exists(*keys) == 3
        assert guard.fences[keys[1]] == (await awaited.holder(keys[1])).fence
        lost = asyncio.ensure_future(guard.lost.wait())
        with pytest.raises(MutexLockError, match="wait for itself"):
            await awaited.acquire_all(keys[1:])
    assert conn.exists(*keys) == 0 and not await lost
    conn.set(keys[1], "other")
    with pytest.raises(MutexLockError, match="someone else"):
        await awaited.acquire_all(keys, blocking=False)
    await eventually_async(lambda: conn.exists(*keys) == 1)


async def test_task_learns_of_the_loss_of_one_key(awaited, conn, keys):
    guard = await awaited.acquire_all(keys)
    lost = asyncio.ensure_future(guard.lost.wait())
    conn.delete(keys[1])
    with pytest.raises(LockLost):
        await guard.extend(60)
    assert await lost
    with pytest.raises(LockLost):
        await guard.release()
    assert conn.exists(*keys) == 0


async def test_cancellation_leaves_none_held(awaited, conn, keys, other):
    with other.acquire(keys[2]):
        waiter = asyncio.ensure_future(awaited.acquire_all(keys))
        await eventually_async(lambda: conn.exists(*keys) == 3)
        waiter.cancel()
        with pytest.raises(asyncio.CancelledError) as caught:
            await waiter
        await eventually_async(lambda: conn.exists(*keys) == 1)
        assert caught.traceback


async def test_release_reports_a_loss_that_only_the_server_knows(mutex, awaited, conn, key, caplog):
    mutex.prefix = awaited.prefix = f"{key}:"
    first, second = mutex.acquire_all(["a", "b", "c"]), await awaited.acquire_all(["d", "e", "f"])
    conn.mset({f"{key}:b": "other", f"{key}:e": "other"})
    with pytest.raises(LockLost) as blocking:
        first.release()
    with pytest.raises(LockLost) as awaiting:
        await second.release()
    for error, name in (blocking.value, "b"), (awaiting.value, "e"):
        assert error.key == f"{key}:{name}" and mutex.locked(error.key)
        assert caplog.text.count(f'lost lock "{key}:{name}"') == 1
    assert conn.exists(*first.keys, *second.keys) == 2


@pytest.mark.parametrize(("name", "of_one_key"), [("fences", "fence"), ("values", "value")])
def test_mapping_visits_each_key_once_and_returns_copies(mutex, key, monkeypatch, name, of_one_key):
    keys = [f"{key}:{number}" for number in range(5)]
    with mutex.acquire_all(keys) as guard:
        first = getattr(guard, name)
        expected = dict(first)
        first.clear()
        monkeypatch.setattr(f"redismutex.Guard.{of_one_key}", property(lambda _: pytest.fail("it was read again")))
        assert getattr(guard, name) == expected and list(expected) == keys
