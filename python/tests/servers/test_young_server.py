"""The wait at a server that has just started: which calls it fails, its warning, and what ends it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import celery
import pytest
import redis

from redismutex import Lock, MutexConfigError, MutexPausedError, RedisMutex, aio, with_redismutex
from redismutex.celery import MutexTask
from support.celery_worker import Worker
from support.host import linux_only
from support.processes import read_program, run_script
from support.runtimes import PATCH
from support.servers import REMOTE_HOST, REMOTE_OPTIONS, Server
from support.waiting import LONG_LEASE, PATIENCE, Stopwatch, eventually

VARIABLE = "REDISMUTEX_AFTER_RESTART"
PATCHES = {
    "main thread": "",
    "threads": "",
    "asyncio": "",
    "gevent": PATCH["gevent"],
    "gevent without sockets": "from gevent import monkey; monkey.patch_time()",
    "eventlet without sockets": "import warnings; warnings.simplefilter('ignore')\n"
    "import eventlet; eventlet.monkey_patch(time=True)",
}


@pytest.fixture
def young(own_server: Callable[..., Server]) -> Server:
    return own_server(young=True)


@pytest.fixture
def remote_url(own_server: Callable[..., Server]) -> str:
    """A server that is young for longer than PATIENCE, if the lease is LONG_LEASE."""
    return own_server(*REMOTE_OPTIONS, young=True).url.replace("127.0.0.1", REMOTE_HOST)


@pytest.fixture
def restarted(own_server: Callable[..., Server]) -> Server:
    """A server that has loaded data, and so is young for a whole lease."""
    server = own_server()
    with server.client() as conn:
        conn.set("data", 1)
        conn.save()
    server.kill()
    server.start()
    return server


def uptime(server: Server) -> int:
    with server.admin() as admin:
        return int(admin.info("server")["uptime_in_seconds"])


@pytest.mark.timed
def test_no_entry_fails_or_cuts_the_wait_short(young: Server, caplog: pytest.LogCaptureFixture) -> None:
    url, app = young.url, celery.Celery("jobs", broker="memory://", set_as_current=False)
    mutex = RedisMutex(url, expiry=LONG_LEASE, block_time=0.1, delay=0.1)
    reentrant = RedisMutex(url, expiry=LONG_LEASE, blocking=False, reentrant=True)

    @app.task(base=MutexTask, mutex_conn=url, mutex_on_busy="skip", shared=False)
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

    async def aio_several() -> bool:
        async with aio.RedisMutex(url, block_time=0.1, delay=0.1).acquire_all(["e", "f"]):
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
        "Lock, asyncio": lambda: asyncio.run(aio.Lock(url, "aio", 600).acquire(blocking=False)),
        "reentrant": nested,
        "decorator": decorated,
        "decorator, asyncio": lambda: asyncio.run(awaited()),
        "Celery": lambda: task.apply().get(),
    }

    def uptime_after(call: Callable[[], Any]) -> int:
        assert call()
        return uptime(young)

    with ThreadPoolExecutor(len(calls)) as pool:
        uptimes = {name: pool.submit(uptime_after, call) for name, call in calls.items()}
    assert {name: one.exception() for name, one in uptimes.items() if one.exception()} == {}
    # The server counts whole seconds, and reads its clock ten times in each.
    assert [name for name, one in uptimes.items() if not 2 <= one.result() < PATIENCE] == []
    warnings = [line for line in caplog.messages if f":{young.port}" in line]
    assert len(warnings) <= 1 and all("grant_at_once" in line for line in warnings)


def test_long_wait_at_a_server_with_data_counts_against_a_limit(restarted: Server) -> None:
    url = restarted.url
    mutex = RedisMutex(url, expiry=LONG_LEASE)
    calls: list[Callable[[], Any]] = [
        lambda: mutex.try_acquire("key"),
        lambda: mutex.acquire("key", block_time=0.1),
        lambda: Lock(url, "key", 300, blocking_timeout=0.1).__enter__(),
        lambda: asyncio.run(aio.Lock(url, "key", 300, blocking_timeout=0.1).__aenter__()),
    ]
    with Stopwatch() as watch:
        for call in calls:
            with pytest.raises(MutexPausedError, match="the server has just started"):
                call()
    assert watch.seconds < PATIENCE


@pytest.mark.timed
def test_calls_of_1_0_0_outlast_a_long_wait_at_a_server_with_data(restarted: Server) -> None:
    settings: dict[str, Any] = {"expiry": 11, "block_time": 1}

    async def awaited() -> None:
        async with aio.RedisMutex(restarted.url, **settings).acquire_lock("awaited"):
            pass

    calls: list[Callable[[], Any]] = [
        lambda: RedisMutex(restarted.url, **settings).acquire_lock("waits").release_lock(),
        lambda: RedisMutex(restarted.url, blocking=False, **settings).acquire_lock("tries").release_lock(),
        lambda: asyncio.run(awaited()),
    ]
    with ThreadPoolExecutor(len(calls)) as pool:
        list(pool.map(lambda call: call(), calls))


def test_greenlet_has_its_whole_limit_at_a_server_with_data(restarted: Server) -> None:
    script = f"""{PATCHES["gevent without sockets"]}
import gevent, sys, time, redismutex
def wait():
    began = time.monotonic()
    try:
        redismutex.RedisMutex(sys.argv[1], expiry={LONG_LEASE}).acquire("key", block_time=1)
    except redismutex.MutexPausedError:
        print(0.9 < time.monotonic() - began < {PATIENCE})
gevent.spawn(wait).get()
"""
    ran = run_script(script, restarted.url)
    assert ran.stdout == "True\n", ran.stderr


@linux_only
@pytest.mark.parametrize("runtime", PATCHES)
def test_warning_comes_during_the_wait_and_an_interrupt_ends_it(remote_url: str, runtime: str) -> None:
    ran = run_script(f"{PATCHES[runtime]}\n{read_program('young_waits')}", remote_url, runtime)
    assert ran.stdout == "done\n", ran.stderr


@pytest.mark.parametrize("runtime", ["gevent", "gevent without sockets"])
def test_tries_of_greenlets_tell_a_free_lock_from_a_busy_one(young: Server, runtime: str) -> None:
    script = f"""{PATCHES[runtime]}
import gevent, sys, redismutex
mutex = redismutex.RedisMutex(sys.argv[1], expiry={LONG_LEASE}, block_time=0.1)
calls = [gevent.spawn(mutex.try_acquire, "key") for _ in range(2)] + [gevent.spawn(mutex.acquire, "other")]
print(sorted(bool(call.get()) for call in calls))
"""
    ran = run_script(script, young.url)
    assert ran.stdout == "[False, True, True]\n", ran.stderr


@pytest.mark.timed
def test_lock_on_a_quorum_has_its_whole_wait_once_the_servers_are_old(own_server: Callable[..., Server]) -> None:
    urls = [own_server(young=True).url for _ in range(3)]

    def work(_: int) -> None:
        with Lock(urls, "key", LONG_LEASE, blocking_timeout=2):
            time.sleep(0.2)

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(work, range(2)))


@linux_only
@pytest.mark.parametrize("place", ["variable", "code"])
def test_local_shortens_the_wait_on_any_host(remote_url: str, monkeypatch: pytest.MonkeyPatch, place: str) -> None:
    monkeypatch.setenv(VARIABLE, "local" if place == "variable" else "pause")
    settings: dict[str, Any] = {"after_restart": "local"} if place == "code" else {}
    with Stopwatch() as watch, Lock(redis.from_url(remote_url), "key", LONG_LEASE, **settings):
        assert watch.seconds < PATIENCE


def test_native_transport_refuses_a_wrong_variable(quiet_server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(VARIABLE, "nonsense")
    for conn in (quiet_server.url, quiet_server.client()):
        with pytest.raises(MutexConfigError, match=VARIABLE):
            RedisMutex(conn).try_acquire("key")


@linux_only
def test_soft_time_limit_requeues_a_task_that_waits(server: Server, remote_url: str, tmp_path: Any) -> None:
    tasks = f"""
@celery.signals.worker_init.connect
def limit_as_on_the_command_line(sender, **_):
    sender.soft_time_limit = 0.5

@app.task(base=MutexTask, mutex_settings={{"expiry": {LONG_LEASE}}})
def job(): ...
"""
    with Worker(tmp_path, tasks, server.port, remote_url, processes=1) as worker:
        result = worker.send("job")
        eventually(lambda: worker.log().count("its time limit is too short to wait") >= 2)
        assert not result.ready()
