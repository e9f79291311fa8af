"""The short pause after a restart with data, in every runtime: it delays a call and fails none, and a
holder whose write was lost makes it whole."""

from __future__ import annotations

import asyncio
import contextlib
import select
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from redismutex import Lock, MutexPausedError, RedisMutex, aio, with_redismutex
from support.host import ROOT, unix_only
from support.processes import end
from support.runtimes import PATCH
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, eventually

pytestmark = [unix_only, pytest.mark.timed]

# The pause lasts for the longest lease, which is 60 s for a timeout of 600 s.
WHOLE_PAUSE_SECONDS = 50
RUNTIMES = ["threads", "forked", "asyncio-idle", "asyncio-blocked", "gevent-idle", "gevent-blocked"]
# Evaluates each line of its input, and prints the result.
WORKER = """
import asyncio, os, select, sys
from redismutex import Lock, aio
from support.waiting import done, finish

runtime, url = sys.argv[1:]
lock = (aio.Lock if "asyncio" in runtime else Lock)(url, runtime, timeout=600, blocking=False, on_pause="raise")

async def serve():
    while True:
        if runtime == "asyncio-idle":
            await asyncio.to_thread(select.select, [0], [], [])
        elif runtime == "gevent-idle":
            select.select([0], [], [])
        # This read blocks the event loop or the hub.
        if not (line := os.read(0, 100)):
            return
        print(await done(eval(line)), flush=True)

if runtime == "forked":
    with lock:
        pass
    if os.fork():
        sys.exit(os.wait()[1] != 0)
asyncio.run(serve()) if "asyncio" in runtime else finish(serve())
"""


class Worker:
    """A process with a timed `Lock`, whose key is the name of its runtime."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process

    def run(self, expression: str) -> str:
        assert self._process.stdin and self._process.stdout
        self._process.stdin.write(expression.encode())
        assert select.select([self._process.stdout], [], [], PATIENCE)[0]
        return self._process.stdout.readline().decode().strip()


@contextlib.contextmanager
def worker_in(runtime: str, server: Server) -> Iterator[Worker]:
    command = [sys.executable, "-c", PATCH.get(runtime.split("-")[0], "") + WORKER, runtime, server.url]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=ROOT / "python/tests", stdin=pipe, stdout=pipe, bufsize=0) as process:
        try:
            yield Worker(process)
        except BaseException:
            process.kill()
            raise


@pytest.fixture
def durable(own_server: Callable[..., Server]) -> Server:
    """A server that saves at a clean shutdown, and otherwise only on request."""
    server = own_server("--save", "3600 1000000")
    server.client().set("data", 1)
    return server


def restart_cleanly(server: Server) -> None:
    end(server.process)
    server.start()


def pause_times(server: Server) -> tuple[float, float]:
    """The length of the recorded pause and its rest, in seconds; zeros without a record."""
    with server.client() as conn:
        record, (seconds, microseconds) = conn.get("redismutex:{0}:era"), conn.time()
    if record is None:
        return 0.0, 0.0
    over, since = (int(field) / 1e6 for field in record.split()[1:3])
    return over - since, over - seconds - microseconds / 1e6


@pytest.mark.parametrize("runtime", RUNTIMES)
def test_clean_restart_delays_a_try_and_keeps_the_holder(durable: Server, runtime: str) -> None:
    with worker_in(runtime, durable) as worker:
        assert worker.run("lock.acquire()") == worker.run("lock.reacquire()") == "True"
        restart_cleanly(durable)
        assert worker.run("type(lock)(url, 'free', 600, on_pause='raise').acquire(blocking=False)") == "True"
        length, left = pause_times(durable)
        assert left <= 0 < length < WHOLE_PAUSE_SECONDS
        assert not Lock(durable.url, runtime, 600, on_pause="raise").acquire(blocking=False)
        assert worker.run("lock.release()") == "None"


@pytest.mark.parametrize("lost", ["grant", "heartbeat"])
@pytest.mark.parametrize("runtime", RUNTIMES)
def test_holder_whose_write_was_lost_makes_the_pause_whole(durable: Server, runtime: str, lost: str) -> None:
    with worker_in(runtime, durable) as worker:
        durable.client().save()
        assert worker.run("lock.acquire()") == "True"
        if lost == "heartbeat":
            durable.client().save()
            assert worker.run("lock.extend(600)") == "True"
        durable.kill()
        durable.start()
        # The holder's program does nothing, and no other client is there.
        eventually(lambda: pause_times(durable)[0] >= WHOLE_PAUSE_SECONDS)
        with pytest.raises(MutexPausedError):
            RedisMutex(durable.url).try_acquire("free")
        assert worker.run("lock.reacquire()") == worker.run("lock.owned()") == "True"


@pytest.mark.parametrize("runtime", ["threads", "asyncio-blocked"])
def test_idle_holder_is_back_before_a_rival_gets_its_lock(durable: Server, runtime: str) -> None:
    """On macOS a reply ends the watch for a close, and the reactor would then sleep through the pause."""
    rival = RedisMutex(durable.url, expiry=LONG_LEASE)
    rival.acquire("seen").release()
    with worker_in(runtime, durable) as worker:
        durable.client().save()
        for _ in range(20):
            assert worker.run("lock.acquire()") == "True"
            assert worker.run("lock.release()") == "None"
        assert worker.run("lock.acquire()") == "True"
        durable.kill()
        durable.start()
        with pytest.raises(MutexPausedError):
            rival.acquire(runtime, block_time=1)


def test_no_entry_cuts_the_delay_short(durable: Server, caplog: pytest.LogCaptureFixture) -> None:
    import celery

    from redismutex.celery import MutexTask

    url, app = durable.url, celery.Celery("jobs", broker="memory://")
    mutex = RedisMutex(url, expiry=LONG_LEASE, block_time=0.1, delay=0.1)
    reentrant = RedisMutex(url, expiry=LONG_LEASE, blocking=False, reentrant=True)

    @app.task(base=MutexTask, mutex_conn=url, mutex_on_busy="skip")
    def task() -> bool:
        return True

    @with_redismutex(url, "decorated", blocking=False, on_busy="skip")
    def decorated() -> bool:
        return True

    @with_redismutex(url, "awaited", blocking=False, on_busy="skip")
    async def awaited() -> bool:
        return True

    def nested() -> bool:
        with reentrant.acquire("nested"), reentrant.acquire("nested"):
            return True

    calls: dict[str, Callable[[], Any]] = {
        "try": lambda: mutex.try_acquire("try"),
        "wait": lambda: mutex.acquire("wait"),
        "long wait": lambda: mutex.acquire("long", block_time=PATIENCE),
        "1.0.0": lambda: mutex.acquire_lock("implicit"),
        "several": lambda: mutex.acquire_all(["a", "b"]),
        "several, try": lambda: mutex.acquire_all(["c", "d"], block_time=0),
        "several, asyncio": lambda: asyncio.run(aio_several()),
        "share": lambda: mutex.try_acquire("share", limit=2),
        "once": lambda: mutex.once("once", 3600),
        "single flight": lambda: mutex.get_or_compute("flight", lambda: b"result"),
        "Lock": lambda: Lock(url, "timed", 600, blocking_timeout=0.1).acquire(),
        "Lock, renewed": lambda: Lock(url, "renewed").acquire(blocking=False),
        "Lock, short": lambda: Lock(url, "short", 0.5).acquire(blocking=False),
        "reentrant": nested,
        "decorator": decorated,
        "decorator, asyncio": lambda: asyncio.run(awaited()),
        "Celery": lambda: task.apply().get(),
    }

    async def aio_several() -> bool:
        async with aio.RedisMutex(url, block_time=0.1, delay=0.1).acquire_all(["e", "f"]):
            return True

    def rest_of_pause_after(call: Callable[[], Any]) -> float:
        assert call()
        return pause_times(durable)[1]

    mutex.acquire("before").release()
    restart_cleanly(durable)
    with ThreadPoolExecutor(len(calls)) as pool:
        rests = {name: pool.submit(rest_of_pause_after, call) for name, call in calls.items()}
    assert {name: rest.exception() for name, rest in rests.items() if rest.exception()} == {}
    assert [name for name, rest in rests.items() if rest.result() > 0] == []
    warnings = [line for line in caplog.messages if f":{durable.port}" in line]
    assert warnings and all(line.startswith("failover pause") and "short pause" in line for line in warnings)
