"""Locks and keys that pass between threads and mutex objects."""

from __future__ import annotations

import asyncio
import contextlib
import pickle
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from redismutex import MutexError, MutexLockError, MutexUnlockError, RedisMutex, aio
from support.waiting import LONG_LEASE, PATIENCE, PATIENT


@pytest.mark.parametrize("call_has_ended", [False, True])
def test_release_after_a_failure_spares_a_later_holder(conn, key, call_has_ended):
    mutex, acquired, may_end = (
        RedisMutex(conn, blocking=False, expiry=LONG_LEASE),
        threading.Event(),
        threading.Event(),
    )
    with RedisMutex(conn, **PATIENT).acquire(key), pytest.raises(MutexLockError):
        mutex.acquire_lock(key)

    def hold():
        mutex.acquire_lock(key)
        acquired.set()
        may_end.wait(0 if call_has_ended else PATIENCE)

    with ThreadPoolExecutor(1) as pool:
        call = pool.submit(hold)
        assert acquired.wait(PATIENCE)
        if call_has_ended:
            call.result()
        with pytest.raises(MutexUnlockError):
            mutex.release_lock()
        assert conn.exists(key)
        may_end.set()


def test_release_without_an_acquisition_spares_a_running_holder(conn, key):
    mutex = RedisMutex(conn, **PATIENT)

    def hold():
        mutex.acquire_lock(key)
        assert isinstance(pool.submit(mutex.release_lock).exception(), MutexUnlockError)
        mutex.release_lock()

    with ThreadPoolExecutor(2) as pool:
        hold()
        pool.submit(hold).result()


async def test_lock_of_a_finished_pool_call_is_released_elsewhere(conn, key):
    mutex = RedisMutex(conn, **PATIENT)
    await asyncio.to_thread(lambda: mutex.acquire_lock(key))
    with ThreadPoolExecutor(1) as pool:
        pool.submit(mutex.release_lock).result()
    assert not conn.exists(key)


@contextlib.contextmanager
def wrapped(mutex, key):
    with mutex.acquire(key):
        yield


@pytest.mark.parametrize("block", [RedisMutex.acquire, wrapped])
def test_block_that_another_thread_leaves_is_waited_for(conn, key, block):
    mutex = RedisMutex(conn, **PATIENT)
    for _ in range(2):
        stack = contextlib.ExitStack()
        stack.enter_context(block(mutex, key))
        closer = threading.Timer(0.2, stack.close)
        closer.start()
    closer.join()
    with block(mutex, key), pytest.raises(MutexLockError, match="wait for itself"):
        mutex.acquire(key)


@pytest.mark.parametrize("options", [{"blocking": False}, {"block_time": 0.01}])
@pytest.mark.parametrize("kind", [str, str.encode])
async def test_key_of_an_error_or_guard_is_prefixed_once(server, conn, key, transport, options, kind):
    mutex, awaited = (
        RedisMutex(conn, prefix="p:", transport=transport, **PATIENT),
        aio.RedisMutex(server.url, prefix="p:", **PATIENT),
    )
    guard = RedisMutex(conn, prefix="p:", **PATIENT).acquire(kind(key))
    with pytest.raises(MutexError) as blocking_error:
        mutex.acquire(kind(key), **options)
    with pytest.raises(MutexError) as awaited_error:
        await awaited.acquire(kind(key), **options)
    for shown in (guard.key, blocking_error.value.key, awaited_error.value.key):
        assert shown in (f"p:{key}", kind(f"p:{key}"))
        assert pickle.dumps(shown).count(b"redismutex") == 0
        assert pickle.loads(pickle.dumps(shown)) == shown
        assert mutex.locked(shown) and await awaited.locked(shown)
    assert not mutex.locked(kind(f"p:{key}"))
    assert mutex.release_by_force(blocking_error.value.key)
    with pytest.raises(MutexUnlockError) as lost:
        guard.release()
    with mutex.acquire(key):
        assert mutex.locked(lost.value.key)
