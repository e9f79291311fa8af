"""`once`: exactly one run in each period, on however many hosts."""

from __future__ import annotations

import asyncio
import contextlib
import math
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from typing import Any
from unittest import mock

import click
import fakeredis
import pytest
import redis
import redis.asyncio
import typer

from redismutex import BlockTimeExceedError, Done, MutexConfigError, RedisMutex, Turn, aio, once
from support.host import unix_only
from support.locks import leftovers, renewed
from support.servers import Server
from support.waiting import LIMITS, PATIENCE, PATIENT, SHORT_LEASE, eventually
from support.waiting import done as result_of

# No test should meet the end of its period.
DAYS = timedelta(days=1000)

HOST = (
    LIMITS
    + """
import sys, time, redis
from redismutex import BlockTimeExceedError, aio
from redismutex import RedisMutex, once
port, key, transport = int(sys.argv[1]), *sys.argv[2:]
conn = redis.StrictRedis(host="127.0.0.1", port=port, db=1)
mutex = RedisMutex(conn, transport=transport, **PATIENT)
while not conn.exists(key + ":end"):
    period = time.time() // 2 * 2
    turn = mutex.once(key, 2)
    if time.time() < period + 2:
        conn.sadd(key + ":asked", period)
    if turn:
        with turn:
            conn.rpush(key + ":runs", turn.due.timestamp())
    time.sleep(0.05)
"""
)


@pytest.mark.slow
def test_each_period_has_one_run_among_processes(server: Server, conn: redis.StrictRedis, key: str) -> None:
    command = [sys.executable, "-c", HOST, str(server.port), key]
    hosts = [subprocess.Popen([*command, transport]) for transport in ("native", "client") * 2]
    try:
        eventually(lambda: conn.llen(key + ":runs") >= 5)
    finally:
        conn.set(key + ":end", "")
        assert [host.wait(PATIENCE) for host in hosts] == [0] * 4
    runs = [float(due) for due in conn.lrange(key + ":runs", 0, -1)]
    assert runs == sorted(set(runs)) and all(due % 2 == 0 for due in runs)
    # During a stall, a period may pass in which no host asks.
    assert set(map(float, conn.smembers(key + ":asked"))) <= set(runs)


def test_period_that_had_its_run_tells_whose_it_was(conn: redis.StrictRedis, key: str, transport: Any) -> None:
    turn = RedisMutex(conn, label="first host", transport=transport, **PATIENT).once(key, DAYS)
    assert isinstance(turn, Turn)
    with turn:
        assert turn.key == key and turn.is_valid() and conn.exists(key)
    assert not conn.exists(key)
    done = RedisMutex(conn, label="second host", transport=transport, **PATIENT).once(key, DAYS)
    assert isinstance(done, Done) and not done
    assert (done.last.label, done.last.exit_code, done.last.tries) == ("first host", 0, 1)
    assert done.last.due == turn.due and done.next == turn.due + DAYS
    assert done.last.ended is not None and done.last.started <= done.last.ended
    assert abs(done.last.ended - datetime.now(timezone.utc)) < timedelta(minutes=1)


def test_failed_run_is_followed_by_its_retries(conn: redis.StrictRedis, key: str, transport: Any) -> None:
    mutex = RedisMutex(conn, transport=transport, **PATIENT)
    for number in (1, 2):
        with pytest.raises(ZeroDivisionError):
            with mutex.once(key, DAYS, retries=1):
                _ = 1 / 0
        done = mutex.once(key, DAYS)
        assert isinstance(done, Done)
        assert (done.last.exit_code, done.last.tries) == (1, number)
    assert not mutex.once(key, DAYS, retries=1)


def test_exit_code_of_a_program_is_noted(conn: redis.StrictRedis, key: str, transport: Any) -> None:
    mutex = RedisMutex(conn, transport=transport, **PATIENT)
    with pytest.raises(SystemExit):
        with mutex.once(key, DAYS):
            sys.exit(7)
    done = mutex.once(key, DAYS)
    assert isinstance(done, Done) and done.last.exit_code == 7


class FailureWithExitCode(RuntimeError):
    exit_code = 0


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    ("ending", "exit_code"),
    [
        (SystemExit(0), 0),
        (typer.Exit(), 0),
        (click.exceptions.Exit(), 0),
        (typer.Exit(7), 7),
        (typer.Abort(), 1),
        (click.UsageError("no"), 1),
        (FailureWithExitCode(), 1),
    ],
    ids=repr,
)
async def test_exit_of_typer_or_click_counts_like_sys_exit(server, key, ending, exit_code, is_async):
    runs = []

    def job():
        runs.append(key)
        raise ending

    async def async_job():
        job()

    daily = once(server.url, key, every=DAYS, retries=2, **PATIENT)(async_job if is_async else job)
    for _ in range(4):
        with contextlib.suppress(type(ending)):
            await daily() if is_async else daily()
    assert len(runs) == (3 if exit_code else 1)
    assert (await aio.RedisMutex(server.url).once(key, DAYS)).last.exit_code == exit_code


@unix_only
def test_signal_that_ended_a_program_is_noted(conn: redis.StrictRedis, key: str, transport: Any) -> None:
    mutex = RedisMutex(conn, transport=transport, **PATIENT)
    with mutex.once(key, DAYS) as turn:
        with pytest.raises(ValueError, match="exit_code"):
            turn.finish(256)
        assert turn.is_valid()
        turn.finish(subprocess.run(["sh", "-c", "kill -TERM $$"], timeout=PATIENCE).returncode)
    assert mutex.once(key, DAYS).last.exit_code == 143


def test_run_outlives_the_expiry_of_its_lock(conn: redis.StrictRedis, key: str, transport: Any) -> None:
    turn = RedisMutex(conn, expiry=SHORT_LEASE, transport=transport).once(key, DAYS)
    assert isinstance(turn, Turn)
    with turn:
        eventually(renewed(turn))


def test_decorated_function_runs_once_in_a_period(conn: redis.StrictRedis, key: str) -> None:
    runs: list[int] = []

    @once(conn, lambda number: f"{key}:{number}", every=DAYS)
    def work(number: int) -> str:
        runs.append(number)
        return "done"

    assert [work(1), work(1), work(2), work(1)] == ["done", None, "done", None]
    assert runs == [1, 2]


async def test_decorated_coroutine_runs_once_in_a_period(conn: redis.StrictRedis, key: str) -> None:
    @once(conn, key, every=DAYS)
    async def work() -> str:
        return "done"

    assert [await work(), await work()] == ["done", None]
    mutex = aio.RedisMutex(conn, **PATIENT)
    done = await mutex.once(key, DAYS)
    assert isinstance(done, Done) and done.last.exit_code == 0
    turn = await mutex.once(key + "2", DAYS)
    assert isinstance(turn, aio.Turn)
    await turn.finish(3)
    done = await mutex.once(key + "2", DAYS)
    assert isinstance(done, Done) and done.last.exit_code == 3


@pytest.mark.parametrize("is_async", [False, True])
async def test_only_the_record_of_a_fixed_job_outlasts_evictions(own_server, transport, is_async):
    server = own_server("--maxmemory", "100mb", "--maxmemory-policy", "volatile-lru")
    conn = server.client()
    settings = {"transport": transport, **PATIENT}
    client = redis.asyncio.Redis(host=server.host, port=server.port, db=1) if is_async else conn
    mutex = (aio.RedisMutex if is_async else RedisMutex)(client, **settings)

    async def awaited():
        pass

    for key in ("constant", lambda: "function"):
        await result_of(once(client, key, every=DAYS, **settings)(awaited if is_async else lambda: None)())
    turns = mutex.repeat("repeat", DAYS)
    await result_of((await turns.__anext__() if is_async else next(turns)).finish())
    await result_of((await result_of(mutex.once("method", DAYS))).finish())
    ttls = {key: conn.ttl(f"redismutex:{{{key}}}:last") for key in ("constant", "repeat", "function", "method")}
    assert ttls["constant"] == ttls["repeat"] == -1 and min(ttls["function"], ttls["method"]) > 0
    await result_of(client.connection_pool.disconnect())


@pytest.mark.timed
def test_call_just_before_a_period_counts_for_that_period(conn, key, transport):
    mutex = RedisMutex(conn, transport=transport, **PATIENT)
    mutex.locked(key)
    # Periods count from 1970. The hundredth ends in a moment, so this call is in its last second.
    seconds, microseconds = conn.time()
    period = math.ceil((seconds + microseconds / 1e6 + 0.7) * 10) / 1000
    with mutex.once(key, period) as turn:
        assert turn.due.timestamp() == pytest.approx(100 * period, abs=0.2)
        seconds, microseconds = conn.time()
        assert seconds + microseconds / 1e6 >= turn.due.timestamp()
    assert not mutex.once(key, period)


def test_others_wait_for_a_run_that_may_be_retried(conn: redis.StrictRedis, key: str, transport: Any) -> None:
    turn = RedisMutex(conn, transport=transport, **PATIENT).once(key, DAYS, retries=1)
    assert isinstance(turn, Turn)
    found: list[Any] = []
    waiting = threading.Thread(
        target=lambda: found.append(RedisMutex(conn, transport=transport, **PATIENT).once(key, DAYS, retries=1))
    )
    waiting.start()
    eventually(lambda: conn.exists(f"redismutex:{{{key}}}:queue"))
    assert found == []
    turn.finish(1)
    waiting.join(PATIENCE)
    (second,) = found
    assert isinstance(second, Turn)
    second.finish()


async def test_calendar_says_when_a_run_is_due(conn: redis.StrictRedis, key: str) -> None:
    """At the first second of a year, which no test should meet."""
    yearly = "0 0 1 1 *"
    turn = RedisMutex(conn, **PATIENT).once(key, cron=yearly)
    assert isinstance(turn, Turn)
    turn.finish()
    this_year = datetime.now(timezone.utc).replace(month=1, day=1, hour=0, minute=0, second=0, microsecond=0)
    assert turn.due == this_year
    done = await aio.RedisMutex(conn, **PATIENT).once(key, cron=yearly)
    assert isinstance(done, Done) and done.next == this_year.replace(year=this_year.year + 1)
    assert once(conn, key, cron=yearly)(lambda: "done")() is None
    assert once(conn, key + "2", cron=yearly)(lambda: "done")() == "done"


def test_run_is_due_by_a_period_or_by_a_calendar(conn: redis.StrictRedis, key: str) -> None:
    mutex = RedisMutex(conn)
    for wrong in ({}, {"period": 60, "cron": "* * * * *"}):
        with pytest.raises(TypeError, match="period"):
            mutex.once(key, **wrong)
    for wrong in ({}, {"every": 60, "cron": "* * * * *"}):
        with pytest.raises(TypeError, match="every"):
            once(conn, key, **wrong)
    with pytest.raises(ValueError, match="hourly"):
        mutex.once(key, cron="hourly")


@pytest.mark.parametrize("retries", [-1, 2**32, 1.5, "1"])
def test_retries_are_a_whole_number(conn: redis.StrictRedis, key: str, retries: Any) -> None:
    with pytest.raises(ValueError, match="retries"):
        RedisMutex(conn).once(key, 60, retries=retries)
    with pytest.raises(ValueError, match="retries"):
        once(conn, key, every=60, retries=retries)


@pytest.mark.parametrize("period", [0, 0.001, -1])
def test_period_without_length_is_refused(conn: redis.StrictRedis, key: str, period: float) -> None:
    with pytest.raises(ValueError, match="period"):
        RedisMutex(conn).once(key, period)


async def test_mocks_and_users_without_scripts_are_told_so(own_server: Callable[..., Server], key: str) -> None:
    server = own_server()
    rights = ["~*", "&*", "+@all", "-@scripting"]
    server.client().execute_command("ACL", "SETUSER", "plain", "on", ">secret", *rights)
    for client in (server.client(username="plain", password="secret"), mock.Mock(spec=redis.StrictRedis)):
        with pytest.raises(MutexConfigError, match="script"):
            RedisMutex(client, transport="client").once(key, DAYS)


async def test_asyncio_client_does_runs_too(server: Server, key: str) -> None:
    client = redis.asyncio.from_url(server.url)
    mutex = aio.RedisMutex(client, label="us", transport="client", **PATIENT)
    turn = await mutex.once(key, DAYS, retries=1)
    assert isinstance(turn, aio.Turn)
    waiting = asyncio.ensure_future(mutex.once(key, DAYS, retries=1))
    await asyncio.sleep(0.1)
    assert not waiting.done()
    await turn.finish(3)
    second = await asyncio.wait_for(waiting, PATIENCE)
    assert isinstance(second, aio.Turn)
    async with second:
        assert second.is_valid()
    done = await mutex.once(key, DAYS, retries=1)
    assert isinstance(done, Done) and (done.last.label, done.last.exit_code, done.last.tries) == ("us", 0, 2)
    assert leftovers(server.client(), key) == []
    await client.aclose()


def test_fakeredis_does_runs_too(key: str) -> None:
    conn = fakeredis.FakeStrictRedis()
    assert [once(conn, key, every=DAYS)(lambda: "done")() for _ in range(2)] == ["done", None]


def test_waiter_of_a_client_learns_that_the_run_is_done(conn: redis.StrictRedis, key: str, transport: Any) -> None:
    """It waits for the lock of a run without retries no longer than that lasts."""
    turn = RedisMutex(conn, transport=transport, **PATIENT).once(key, DAYS)
    assert isinstance(turn, Turn)
    found = RedisMutex(conn, transport=transport, **PATIENT).once(key, DAYS)
    assert isinstance(found, Done) and found.last.is_running
    turn.finish()


def test_only_block_time_limits_the_wait_for_an_earlier_run(conn, key, transport):
    assert all("block_time=0" in kind.once.__doc__ for kind in (RedisMutex, aio.RedisMutex))
    mutex = RedisMutex(conn, transport=transport, blocking=False, **PATIENT)
    earlier = mutex.once(key, 0.01)
    time.sleep(0.02)
    with pytest.raises(BlockTimeExceedError):
        RedisMutex(conn, transport=transport, block_time=0).once(key, 0.01)
    timer = threading.Timer(0.3, earlier.finish)
    timer.start()
    with mutex.once(key, 0.01) as turn:
        assert turn.due > earlier.due
    # The timer may still be reading its reply, on a connection that the `conn` fixture closes.
    timer.join()
