"""`acquire_lock` with new keys that are left to expire."""

from __future__ import annotations

import asyncio
import contextvars
import gc
import itertools
import sys
import time

import pytest

import redismutex
from redismutex import LockLost, MutexUnlockError, aio
from redismutex._compat.stack import HeldLock
from support.waiting import PATIENT

ORDINARY = 200
MANY = 1060
MOST_KEPT = 1004
CALLS_UNTIL_SWEEP = 51
BRIEF = 0.2

pytestmark = pytest.mark.timed


def kept(key):
    return sum(type(it) is HeldLock and it.guard.key.startswith(key) for it in gc.get_objects())


def abandon(mutex, key, call=lambda work, *args, **options: work(*args, **options)):
    """Leaves MANY locks to expire, and makes enough further calls to have the oldest dropped."""
    for number in range(MANY):
        call(mutex.acquire_lock, f"{key}:{number}", expiry=BRIEF)
    time.sleep(BRIEF)
    for _ in range(CALLS_UNTIL_SWEEP):
        mutex.acquire_lock(f"{key}:last").release_lock()


def release_lost(mutex, count):
    for _ in range(count):
        with pytest.raises(LockLost):
            mutex.release_lock()


def test_expired_locks_that_are_taken_again_uncover_the_live_lock_beneath(mutex, conn, key):
    items = [f"{key}:{number}" for number in range(ORDINARY)]
    mutex.acquire_lock(key)
    for item in items:
        mutex.acquire_lock(item, expiry=BRIEF)
    time.sleep(BRIEF)
    for item in items:
        mutex.acquire_lock(item)
        mutex.release_lock()
    assert mutex.key == key
    mutex.release_lock()
    assert not conn.exists(key)


def test_expired_locks_are_bounded_and_hide_the_live_locks_beneath(mutex, conn, key, caplog):
    live = [f"{key}:outer", f"{key}:inner"]
    for name in live:
        mutex.acquire_lock(name)
        abandon(mutex, name)
    assert kept(key) <= MOST_KEPT
    assert not caplog.records
    for name in reversed(live):
        release_lost(mutex, MANY - 1)
        assert not mutex.is_valid()
        release_lost(mutex, 1)
        assert mutex.key == name
        assert conn.exists(name)
        mutex.release_lock()
        assert not conn.exists(name)
    with pytest.raises(MutexUnlockError, match="nothing to release"):
        mutex.release_lock()


def test_expired_locks_of_a_task_are_bounded_and_hide_the_live_lock_beneath(server, conn, key):
    async def main():
        mutex = aio.RedisMutex(server.url, **PATIENT)
        await mutex.acquire_lock(key)
        for number in range(MANY):
            await mutex.acquire_lock(f"{key}:{number}", expiry=BRIEF)
        await asyncio.sleep(BRIEF)
        for _ in range(CALLS_UNTIL_SWEEP):
            await (await mutex.acquire_lock(f"{key}:last")).release_lock()
        assert kept(key) <= MOST_KEPT
        for _ in range(MANY):
            with pytest.raises(LockLost):
                await mutex.release_lock()
        assert conn.exists(key)
        await mutex.release_lock()
        assert not conn.exists(key)

    asyncio.run(main())


def test_expired_locks_are_bounded_when_each_call_has_its_own_context(conn, key):
    mutex = redismutex.RedisMutex(conn, **PATIENT)
    abandon(mutex, key, lambda *args, **options: contextvars.Context().run(*args, **options))
    assert kept(key) <= MOST_KEPT


def test_expired_lock_stays_for_its_block_or_its_handle(conn, key):
    mutex = redismutex.RedisMutex(conn, **PATIENT)
    handle = mutex.acquire_lock(f"{key}:handle", expiry=BRIEF)
    mutex.acquire_lock(f"{key}:block", expiry=BRIEF)
    with pytest.raises(LockLost, match=":block"), mutex:
        abandon(mutex, key)
    with pytest.raises(LockLost, match=":handle"):
        handle.release_lock()


def test_block_for_a_dropped_lock_does_not_release_the_live_lock_beneath(conn, key):
    mutex = redismutex.RedisMutex(conn, **PATIENT)
    mutex.acquire_lock(key)
    abandon(mutex, key)
    for _ in range(MANY):
        with pytest.raises(LockLost), mutex:
            pass
    assert conn.exists(key)
    mutex.release_lock()


def test_expired_reentrant_locks_are_bounded_and_the_outer_block_reports_its_loss(conn, key):
    mutex = redismutex.RedisMutex(conn, reentrant=True, **PATIENT)

    def nested():
        with mutex.acquire_lock(key, expiry=BRIEF):
            mutex.acquire_lock(key)
            abandon(mutex, key)
            assert kept(key) <= MOST_KEPT

    with pytest.raises(LockLost):
        nested()


def lines_run(work):
    """A measure of cost that does not depend on the machine's load."""
    count = 0

    def trace(*_):
        nonlocal count
        count += 1
        return trace

    former = sys.gettrace()
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(former)
    return count


@pytest.mark.parametrize("kind", ["keys", "shares of one key", "reentrant", "contexts"])
def test_cost_of_a_call_does_not_grow_with_the_valid_locks(conn, key, kind):
    mutex = redismutex.RedisMutex(
        conn, reentrant=kind == "reentrant", shared=kind == "shares of one key", **PATIENT
    )
    numbers = itertools.count()
    rival = redismutex.RedisMutex(conn, **PATIENT).acquire(f"{key}:busy")

    def leave_one():
        mutex.acquire_lock(key if kind == "shares of one key" else f"{key}:{next(numbers)}")

    def work():
        for _ in range(20):
            contextvars.Context().run(leave_one) if kind == "contexts" else leave_one()
            mutex.acquire_lock(f"{key}:last")
            mutex.release_lock()
            with pytest.raises(redismutex.MutexLockError):
                mutex.acquire_lock(f"{key}:busy", blocking=False)

    work()
    beside_few = lines_run(work)
    for _ in range(400):
        leave_one()
    assert lines_run(work) < 1.5 * beside_few
    rival.release()
