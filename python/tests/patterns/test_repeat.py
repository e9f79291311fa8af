"""`repeat`, for threads and for asyncio. test_lead.py takes it through faults."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone

import pytest

from redismutex import MutexConfigError, RedisMutex, aio
from support.impatient import aio_mutex, mutex  # noqa: F401 (fixtures)
from support.waiting import PATIENCE, eventually

# ruff: noqa: F811

# No test should meet the end of this period.
DAYS = timedelta(days=1000)


async def test_threads_and_tasks_share_the_periods(mutex, aio_mutex, key):
    runs, stop = [], threading.Event()

    def in_thread():
        for turn in mutex.repeat(key, 0.1, stop=stop):
            with turn:
                runs.append(turn.due)

    thread = asyncio.ensure_future(asyncio.to_thread(in_thread))
    try:
        own = 0
        async for turn in aio_mutex.repeat(key, 0.1):
            async with turn:
                runs.append(turn.due)
            own += 1
            if len(runs) > own >= 2:
                break
            await asyncio.sleep(0.25)
    finally:
        stop.set()
        await thread
    assert runs == sorted(set(runs))


def test_failed_run_is_recorded_and_retried_after_the_delay(mutex, key):
    began = []
    for turn in itertools.islice(mutex.repeat(key, DAYS, retries=1, retry_delay=0.3), 2):
        with contextlib.suppress(OSError), turn:
            began.append(time.monotonic())
            raise OSError
    last = mutex.once(key, DAYS).last
    assert (last.tries, last.exit_code) == (2, 1) and began[1] - began[0] >= 0.29


async def test_cancelled_wait_keeps_its_pause(aio_mutex, key):
    turns = aio_mutex.repeat(key, DAYS, retries=1, retry_delay=600)
    await (await turns.__anext__()).finish(1)
    for _ in range(2):
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(turns.__anext__(), 0.2)


async def test_turn_without_a_block_is_released_and_reported(mutex, aio_mutex, conn, key):
    with pytest.raises(MutexConfigError, match="with turn"):
        for _turn in mutex.repeat(key, 0.1):
            pass
    with pytest.raises(MutexConfigError, match="with turn"):
        async for _aio_turn in aio_mutex.repeat(key, 0.1):
            pass
    await asyncio.to_thread(eventually, lambda: not conn.exists(key))


def test_dropped_turn_is_released_while_its_iterator_lives(mutex, conn, key):
    turns = mutex.repeat(key, DAYS)
    assert next(turns).is_valid()
    eventually(lambda: not conn.exists(key))


@pytest.mark.parametrize("waits_for", ["period", "lock", "calendar"])
def test_stop_ends_each_wait(mutex, key, waits_for):
    stop, schedule = threading.Event(), {"period": DAYS}
    if waits_for == "period":
        mutex.once(key, DAYS).finish()
    if waits_for == "calendar":
        # This time was two hours before the call, so it is skipped.
        schedule = {"cron": f"0 {(datetime.now(timezone.utc).hour - 2) % 24} * * *"}
    with ThreadPoolExecutor() as pool, mutex.acquire(key) if waits_for == "lock" else contextlib.nullcontext():
        turn = pool.submit(next, mutex.repeat(key, **schedule, stop=stop), "stopped")
        time.sleep(0.3)
        was_waiting = not turn.done()
        stop.set()
        assert turn.result(PATIENCE) == "stopped" and was_waiting


def test_outage_is_waited_out(own_server, key, transport, caplog):
    server, stop = own_server(), threading.Event()
    server.kill()
    turns = RedisMutex(server.client(), transport=transport, expiry=1).repeat(key, DAYS, stop=stop)
    with ThreadPoolExecutor() as pool:
        try:
            turn = pool.submit(next, turns)
            eventually(lambda: "asking again in 1s" in caplog.text)
            server.start()
            assert turn.result(PATIENCE).fence
        finally:
            stop.set()


@pytest.mark.parametrize(
    "bad",
    [
        {"period": None},
        {"period": 0},
        {"period": "1h"},
        {"cron": "@daily"},
        {"period": None, "cron": "61 * * * *"},
        {"tz": "UTC"},
        {"max_late": 0},
        {"retries": -1},
        {"key": None},
        {"key": ""},
    ],
)
def test_bad_input_gets_the_error_of_once_at_the_call(server, bad):
    arguments = {"key": "report", "period": 60, **bad}
    with pytest.raises((TypeError, MutexConfigError)) as of_once:
        RedisMutex(server.url).once(**arguments)
    for kind in (RedisMutex, aio.RedisMutex):
        with pytest.raises(of_once.type) as of_repeat:
            kind(server.url).repeat(**arguments)
        assert str(of_repeat.value) == str(of_once.value)
        with pytest.raises(MutexConfigError, match="retry_delay"):
            kind(server.url).repeat("report", 60, retry_delay=-1)
