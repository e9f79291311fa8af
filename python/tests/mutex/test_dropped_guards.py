"""The log of a guard that is garbage collected. The table of habits has whole programs."""

import asyncio
import gc
import logging
import re
import sys
import threading

import pytest

from redismutex import RedisMutex, aio
from redismutex._runtime import dropped
from support.waiting import PATIENT, eventually


@pytest.fixture
def logged(monkeypatch, caplog):
    """Returns the records of dropped guards, in a process that has logged none yet."""
    gc.collect()
    caplog.clear()
    monkeypatch.setattr(dropped, "is_logged", False)
    return lambda: [record for record in caplog.records if record.name == "redismutex.dropped"]


@pytest.fixture
def mutex(conn, transport):
    return RedisMutex(conn, transport=transport, **PATIENT)


def test_dropped_guard_is_released_and_logged_once(mutex, key, logged):
    guards = [mutex.acquire(f"{key}:{number}") for number in range(2)]
    assert mutex.try_acquire(key)
    guards.clear()
    [record] = logged()
    assert record.levelno == logging.WARNING
    assert all(words in record.getMessage() for words in (f'"{key}"', "with result:", record.name))
    eventually(lambda: not mutex.locked(key))


def test_hint_fits_the_result_of_acquire_lock(mutex, key, logged):
    thread = threading.Thread(target=mutex.acquire_lock, args=(key,))
    thread.start()
    thread.join()
    [record] = eventually(logged)
    methods = re.findall(r"(\w+)\(\)", record.getMessage())
    with mutex.acquire_lock(key) as held:
        assert methods and all(hasattr(held, name) for name in methods)


def test_downgraded_guard_is_logged(mutex, key, logged):
    mutex.acquire(key).downgrade()
    assert logged()


def test_guard_that_is_entered_by_hand_is_logged(mutex, key, logged):
    mutex.acquire(key).__enter__()
    assert logged()


def test_expired_guard_is_not_logged(mutex, key, logged):
    guards = [mutex.acquire(key, expiry=2)]
    eventually(lambda: not guards[0].is_valid())
    guards.clear()
    assert not logged()


def test_only_the_last_reentrant_guard_is_logged(conn, transport, key, logged):
    mutex = RedisMutex(conn, transport=transport, reentrant=True, **PATIENT)
    outer = mutex.acquire(key)
    with mutex.acquire(key):
        mutex.acquire(key)
    assert not logged()
    del outer
    assert logged()


def test_released_guard_is_freed_without_python_code(mutex, key, logged):
    guard = mutex.acquire(key)
    guard.release()
    events = []
    sys.setprofile(lambda _frame, event, _argument: events.append(event))
    del guard
    sys.setprofile(None)
    assert "call" not in events
    assert not logged()


def test_cancellation_at_any_step_is_not_logged(server, key, logged):
    async def block(mutex, name):
        async with mutex.acquire_all([name, f"{name}:b"]), mutex.acquire_lock(f"{name}:c"):
            await asyncio.sleep(0)

    async def by_hand(mutex, name):
        guard = await mutex.acquire(name)
        try:
            await asyncio.sleep(0)
        finally:
            await guard.release()

    async def main():
        mutex = aio.RedisMutex(server.url, **PATIENT)
        await mutex.holder(key)
        for steps in range(100):
            tasks = [asyncio.create_task(it(mutex, f"{key}:{it.__name__}:{steps}")) for it in (block, by_hand)]
            for _ in range(steps):
                await asyncio.sleep(0)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    asyncio.run(main())
    gc.collect()
    assert not logged()
