"""The log of a guard that is garbage collected. The table of habits has whole programs."""

import asyncio
import gc
import logging
import sys
import threading

import pytest
import redis.asyncio

from redismutex import RedisMutex, aio
from support.processes import run_script
from support.waiting import LONG_LEASE, PATIENT, eventually


@pytest.fixture
def logged(log_state, caplog):
    """Returns the records of dropped guards, in a process that has logged none yet."""
    gc.collect()
    caplog.clear()
    log_state.has_logged_drop = False
    return lambda: [record for record in caplog.records if record.name == "redismutex.dropped"]


@pytest.fixture
def mutex(conn, transport):
    return RedisMutex(conn, transport=transport, **PATIENT)


def test_dropped_guard_is_released_and_logged_once(mutex, key, logged):
    guards = [mutex.acquire(f"{key}:{number}") for number in range(2)]
    mutex.acquire(key)
    guards.clear()
    [record] = logged()
    assert record.levelno == logging.WARNING
    assert all(words in record.getMessage() for words in (f'"{key}"', "with result:", record.name))
    eventually(lambda: not mutex.locked(key))


def outlast_a_release(mutex, key):
    """Returns once a guard that is dropped after the caller's locks has been released."""
    mutex.acquire(f"{key}:later")
    eventually(lambda: not mutex.locked(f"{key}:later"))


@pytest.mark.parametrize("reentrant", [False, True])
def test_unentered_acquire_lock_outlives_its_thread_and_mutex(mutex, conn, transport, key, logged, reentrant):
    settings = dict(PATIENT, transport=transport, reentrant=reentrant)
    kept = RedisMutex(conn, **settings)
    thread = threading.Thread(target=kept.acquire_lock, args=(f"{key}:thread",))
    thread.start()
    thread.join()
    RedisMutex(conn, **settings).acquire_lock(f"{key}:mutex")
    gc.collect()
    assert not logged()
    outlast_a_release(mutex, key)
    assert conn.exists(f"{key}:thread", f"{key}:mutex") == 2


def test_unentered_acquire_lock_outlives_its_process(server, conn, key):
    done = run_script(f"""
import asyncio, redis
from redismutex import RedisMutex, aio

for transport in "native", "client":
    mutex = RedisMutex(redis.from_url({server.url!r}), transport=transport, expiry={LONG_LEASE})
    mutex.acquire_lock("{key}:dropped:" + transport)
    globals()[transport] = mutex.acquire_lock("{key}:kept:" + transport)

async def main():
    await aio.RedisMutex({server.url!r}, expiry={LONG_LEASE}).acquire_lock("{key}:task")

asyncio.run(main())
""")
    assert (done.returncode, done.stderr) == (0, "")
    assert len(conn.keys(f"{key}:*")) == 5


@pytest.mark.parametrize(
    "take",
    [
        lambda mutex, key: mutex.try_acquire(key),
        lambda mutex, key: mutex.acquire_all([key]),
        lambda mutex, key: mutex.once(key, 86400),
    ],
    ids=["try_acquire", "acquire_all", "once"],
)
def test_guard_that_its_truth_test_drops_protects_the_work(mutex, key, logged, take):
    if take(mutex, key):
        [record] = logged()
        outlast_a_release(mutex, key)
        assert mutex.locked(key)
    assert f'"{key}" is left to expire' in record.getMessage()


@pytest.mark.timed
def test_guard_that_its_truth_test_drops_is_not_renewed(conn, transport, key):
    mutex = RedisMutex(conn, transport=transport, renew=True, expiry=1)
    if not mutex.try_acquire(key):
        pytest.fail("the lock is free")
    eventually(lambda: not mutex.locked(key))


def test_truth_test_spares_a_rate_and_a_nested_guard(conn, transport, key, logged):
    rate = RedisMutex(conn, transport=transport, min_hold=0.1, **PATIENT)
    nested = RedisMutex(conn, transport=transport, reentrant=True, **PATIENT)
    with nested.acquire(f"{key}:nested"):
        if not rate.try_acquire(key) or not nested.try_acquire(f"{key}:nested"):
            pytest.fail("both locks are available")
    eventually(lambda: not conn.exists(key, f"{key}:nested"))
    assert not logged()


def test_each_dropped_try_protects_the_work(mutex, key):
    def kept_in_a_variable(key):
        guard = mutex.acquire(key)
        if not guard:
            pytest.fail("the lock is free")

    forms = {
        "is None": lambda key: mutex.try_acquire(key) is None,
        "or": lambda key: mutex.try_acquire(key) or sys.exit(),
        "and": lambda key: mutex.try_acquire(key) and None,
        "to_thread": lambda key: asyncio.run(asyncio.to_thread(mutex.try_acquire, key)),
        "blocking": lambda key: mutex.acquire(key, blocking=False),
        "block_time": lambda key: mutex.acquire(key, block_time=0),
        "acquire_all": lambda key: mutex.acquire_all([key], blocking=False),
        "once": lambda key: mutex.once(key, 86400),
        "variable": kept_in_a_variable,
    }
    for name, form in forms.items():
        form(f"{key}:{name}")
    gc.collect()
    outlast_a_release(mutex, key)
    assert [name for name in forms if not mutex.locked(f"{key}:{name}")] == []


def test_try_that_was_entered_is_released_when_it_is_dropped(mutex, key):
    mutex.try_acquire(key).__enter__()
    eventually(lambda: not mutex.locked(key))


def test_try_that_is_alive_at_exit_is_released(server, conn, key):
    script = f"import redismutex; kept = redismutex.RedisMutex({server.url!r}, expiry=60).try_acquire({key!r})"
    assert run_script(f"{script}; assert kept").returncode == 0
    assert not conn.exists(key)


async def test_cancelled_task_releases_only_the_guard_that_it_waited_for(server, conn, transport, key):
    async def work():
        if await mutex.try_acquire(f"{key}:tested"):
            guards = [await mutex.acquire(key)]
            has_begun.set()
            await asyncio.Event().wait()
            guards.clear()

    async with redis.asyncio.from_url(server.url) as client:
        mutex = aio.RedisMutex(client, transport=transport, **PATIENT)
        has_begun = asyncio.Event()
        task = asyncio.create_task(work())
        await has_begun.wait()
        task.cancel()
        await asyncio.wait([task])
        del task
        gc.collect()
        async with mutex.acquire(key):
            assert conn.exists(f"{key}:tested")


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
