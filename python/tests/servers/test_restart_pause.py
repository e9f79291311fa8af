"""The pause after a restart: an idle holder begins it in every runtime, and it loses no job."""

from __future__ import annotations

import asyncio
import contextlib
import select
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from redismutex import BlockTimeExceedError, Lock, MutexPausedError, RedisMutex, aio, with_redismutex
from support import celery_worker
from support.host import ROOT, unix_only
from support.processes import end
from support.runtimes import PATCH
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, SHORT_LEASE, eventually

pytestmark = [unix_only, pytest.mark.timed]

# The pause lasts for the longest lease, which is 60 s for a timeout of 600 s.
FULL_PAUSE_SECONDS = 50
RUNTIMES = ["threads", "forked", "asyncio-idle", "asyncio-blocked", "gevent-idle", "gevent-blocked"]
# Evaluates each line of its input, and prints the result.
WORKER = """
import asyncio, os, select, sys
from redismutex import Lock, aio
from support.waiting import done, finish

runtime, url = sys.argv[1:]
lock = (aio.Lock if "asyncio" in runtime else Lock)(url, runtime, timeout=600, blocking=False)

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


@pytest.mark.parametrize("restart", ["clean", "crash"])
@pytest.mark.parametrize("runtime", RUNTIMES)
def test_idle_holder_begins_the_full_pause_and_keeps_its_lock(durable: Server, runtime: str, restart: str) -> None:
    with worker_in(runtime, durable) as worker:
        durable.client().save()
        assert worker.run("lock.acquire()") == "True"
        if restart == "clean":
            restart_cleanly(durable)
        else:
            durable.kill()
            durable.start()
        # The holder's program does nothing, and no other client is there.
        eventually(lambda: pause_times(durable)[0] >= FULL_PAUSE_SECONDS)
        with pytest.raises(MutexPausedError):
            RedisMutex(durable.url).try_acquire("free")
        assert worker.run("lock.reacquire()") == worker.run("lock.owned()") == "True"
        assert worker.run("lock.release()") == "None"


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
        with pytest.raises((MutexPausedError, BlockTimeExceedError)):
            rival.acquire(runtime, block_time=1)
        eventually(lambda: durable.client().exists(runtime))


def test_default_wait_outlasts_the_pause_and_a_limit_does_not(durable: Server) -> None:
    url = durable.url
    mutex = RedisMutex(url)

    @with_redismutex(url, "decorated", on_busy="skip")
    def decorated() -> bool:
        return True

    async def in_asyncio() -> bool:
        async with aio.RedisMutex(url).acquire("asyncio"):
            return True

    defaults: dict[str, Callable[[], Any]] = {
        "acquire": lambda: mutex.acquire("acquire"),
        "own expiry": lambda: mutex.acquire("expiry", expiry=7),
        "several": lambda: mutex.acquire_all(["a", "b"]),
        "once": lambda: mutex.once("once", 10**8),
        "single flight": lambda: mutex.get_or_compute("flight", lambda: b"result"),
        "decorator": decorated,
        "asyncio": lambda: asyncio.run(in_asyncio()),
        "Lock": lambda: Lock(url, "Lock", 7).acquire(),
    }
    limited: dict[str, Callable[[], Any]] = {
        "limit of the call": lambda: mutex.acquire("c", block_time=0.5),
        "limit of the mutex": lambda: RedisMutex(url, block_time=0.5).acquire("d"),
        "try": lambda: mutex.try_acquire("e"),
        "no wait": lambda: mutex.acquire("f", blocking=False),
        "several, no wait": lambda: mutex.acquire_all(["g", "h"], blocking=False),
        "single flight, no wait": lambda: RedisMutex(url, blocking=False).get_or_compute("i", lambda: b"result"),
        "once, limit": lambda: RedisMutex(url, block_time=0.5).once("j", 10**8),
        "skip": with_redismutex(url, "k", blocking=False, on_busy="skip")(lambda: True),
        "Lock, limit": lambda: Lock(url, "l", 7, blocking_timeout=0.5).acquire(),
    }
    mutex.acquire("before").release()
    restart_cleanly(durable)
    with pytest.raises(MutexPausedError):
        mutex.try_acquire("first")
    with ThreadPoolExecutor(len(defaults) + len(limited)) as pool:
        outcomes = {name: pool.submit(call) for name, call in {**limited, **defaults}.items()}
    assert [name for name in defaults if not outcomes[name].result()] == []
    assert [name for name in limited if not isinstance(outcomes[name].exception(), MutexPausedError)] == []


def test_default_once_waits_through_a_pause_beyond_its_own_lease(durable: Server) -> None:
    other = RedisMutex(durable.url, expiry=10)
    other.acquire("before").release()
    restart_cleanly(durable)
    with pytest.raises(MutexPausedError):
        other.try_acquire("first")
    # The default wait of this mutex ends after 2 s of the pause and 5 s more.
    assert RedisMutex(durable.url, expiry=1).once("once", 10**8)


CELERY_TASKS = """
def job(self):
    return self.request.retries

app.task(job, name="tasks.default", bind=True, base=MutexTask)
for on_busy in ("skip", "retry"):
    app.task(job, name=f"tasks.{on_busy}", bind=True, base=MutexTask, mutex_on_busy=on_busy, max_retries=0)
"""


def test_celery_tasks_outlast_a_restart_and_its_pause(server: Server, durable: Server, tmp_path: Path) -> None:
    url = durable.url_with(expiry=SHORT_LEASE)
    with celery_worker.Worker(tmp_path, CELERY_TASKS, server.port, url, processes=1) as worker:
        assert worker.send("default").get(PATIENCE) == 0
        end(durable.process)
        results = [worker.send(name) for name in ("default", "skip")]
        eventually(lambda: "requeued tasks.default" in worker.log() and "requeued tasks.skip" in worker.log())
        durable.start()
        results += [worker.send(name) for name in ("default", "skip", "retry")]
        assert [result.get(PATIENCE) for result in results] == [0] * 5


def test_repeat_and_lead_lose_no_job(durable: Server) -> None:
    """The pause outlasts their `block_time`, and the next run is due during it."""
    period = 8
    mutex = RedisMutex(durable.url, expiry=4, block_time=0.1)
    stop = threading.Event()
    dues: list[float] = []

    def repeat() -> None:
        for turn in mutex.repeat("job", period, stop=stop):
            with turn:
                dues.append(turn.due.timestamp())

    with ThreadPoolExecutor(1) as pool:
        job = pool.submit(repeat)
        try:
            # The restart comes 2 s before the next run is due.
            eventually(lambda: dues and period - 2 <= time.time() - dues[-1] < period - 1)
            runs = len(dues)
            restart_cleanly(durable)
            assert mutex.lead("leader", lambda _: pause_times(durable)[1]) <= 0
            eventually(lambda: len(dues) > runs or job.done())
        finally:
            stop.set()
    job.result()
    assert dues == [dues[0] + period * number for number in range(len(dues))] and len(dues) > runs
