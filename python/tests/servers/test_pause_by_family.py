"""After a restart with data, a key waits for the leases of its own family, and for no others."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from redismutex import Lock, MutexPausedError, RedisMutex, aio, with_redismutex
from redismutex.celery import MutexTask
from support.celery_calls import body, define, deliver
from support.celery_worker import Worker
from support.django_project import Project
from support.families import UNDECLARED, bound_of, restart_with_old_declarations
from support.host import unix_only
from support.processes import run_script
from support.runtimes import PATCH
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, eventually

pytestmark = [unix_only, pytest.mark.timed]

# The lease of a `Lock` without a timeout, and of a Celery task.
RENEWED_LEASE = 30

GREENLET = f"""{PATCH["gevent"]}
import sys, redismutex
redismutex.RedisMutex(sys.argv[1]).acquire("greenlet").release()
"""

TASKS = """
from redismutex import with_redismutex

def job(self):
    return self.request.retries

for on_busy in ("requeue", "retry"):
    options = dict(bind=True, base=MutexTask, mutex_on_busy=on_busy, mutex_settings={"expiry": 5})
    app.task(job, name=f"tasks.{on_busy}", **options)
locked = with_redismutex(app.conf.mutex_conn, "decorated", blocking=False, on_busy="requeue")
app.task(locked(job), name="tasks.decorated", bind=True)
"""


@pytest.fixture
def locks(own_server: Callable[..., Server]) -> Iterator[Server]:
    """A server with a living lock of 60 s. Every mutex of this process shares its connection."""
    server = own_server()
    with RedisMutex(server.url, expiry=LONG_LEASE, renew=True).acquire("report:1"):
        yield server


def restart(server: Server) -> float:
    """Returns once the holder has begun the pause, with a time just before the restart."""
    began = time.monotonic()
    restart_with_old_declarations(server)
    eventually(lambda: is_paused(server, "report:2"))
    return began


def is_paused(server: Server, key: str) -> bool:
    return rest_of_pause(lambda: RedisMutex(server.url).try_acquire(key)) > 0


def rest_of_pause(call: Callable[[], object]) -> float:
    try:
        call()
    except MutexPausedError as pause:
        return pause.retry_after
    return 0.0


def test_each_way_in_declares_only_its_own_lease(locks: Server, tmp_path: Path) -> None:
    url = locks.url
    mutex = RedisMutex(url)

    def in_block(lock: Lock) -> None:
        with lock:
            pass

    def extended(key: str) -> None:
        lock = Lock(url, key, timeout=3)
        assert lock.acquire() and lock.extend(20, replace_ttl=True)

    calls: dict[str, tuple[Callable[[str], object], int]] = {
        "default": (lambda key: mutex.acquire(key).release(), UNDECLARED),
        "asyncio": (lambda key: asyncio.run(aio.RedisMutex(url).try_acquire(key)).leak(), UNDECLARED),
        "several": (lambda key: mutex.acquire_all([f"{key}:1", f"{key}:2"]).release(), UNDECLARED),
        "decorator": (lambda key: with_redismutex(url, key)(int)(), UNDECLARED),
        "once": (lambda key: mutex.once(key, 3600), UNDECLARED),
        "flight": (lambda key: mutex.get_or_compute(key, bytes, ttl=3600), UNDECLARED),
        "leader": (lambda key: mutex.lead(key, bool), UNDECLARED),
        "lease of the call": (lambda key: mutex.acquire(key, expiry=12).release(), 12),
        "lease of the mutex": (lambda key: RedisMutex(url, expiry=15).acquire(key, expiry=2).release(), 15),
        "short Lock": (lambda key: Lock(url, key, timeout=5).acquire(), UNDECLARED),
        "short block": (lambda key: in_block(Lock(url, key, timeout=5)), UNDECLARED),
        "long Lock": (lambda key: Lock(url, key, timeout=20).acquire(), 20),
        "long block": (lambda key: in_block(Lock(url, key, timeout=3600)), LONG_LEASE),
        "renewed block": (lambda key: in_block(Lock(url, key, timeout=3600, renew=True)), RENEWED_LEASE),
        "extended Lock": (extended, 20),
        "renewed Lock": (lambda key: in_block(Lock(url, key)), RENEWED_LEASE),
        "task": (
            lambda key: deliver(define(body, base=MutexTask, mutex_conn=url, mutex_key=key), "1"),
            RENEWED_LEASE,
        ),
    }
    for key, (call, _) in calls.items():
        call(key)
    assert {key: bound_of(locks, key) for key in calls} == {key: bound for key, (_, bound) in calls.items()}

    Project(tmp_path, url).script("""
from redismutex.django import cache_lock
with cache_lock("long", expiry=60), cache_lock("usual"), cache_lock("timed", expiry=20):
    pass
""")
    assert [bound_of(locks, f"app:1:{key}") for key in ("long", "usual", "timed")] == [60, UNDECLARED, 20]


def test_waiters_go_on_when_their_key_opens(locks: Server) -> None:
    url = locks.url
    mutex = RedisMutex(url)
    with Lock(url, "renewed"), mutex.acquire("followed"):
        former = mutex.holder("followed")
    began = restart(locks)

    assert 0 < rest_of_pause(lambda: mutex.try_acquire("order:1")) <= UNDECLARED + 1
    assert 0 < rest_of_pause(lambda: Lock(url, "timed", timeout=5).acquire(blocking=False)) <= UNDECLARED + 1
    assert 20 < rest_of_pause(lambda: Lock(url, "renewed").acquire(blocking=False)) <= RENEWED_LEASE + 1
    assert 50 < rest_of_pause(lambda: mutex.try_acquire("report:2")) <= LONG_LEASE + 1

    async def in_asyncio() -> None:
        async with aio.RedisMutex(url).acquire("asyncio"):
            pass

    def in_greenlet() -> None:
        ran = run_script(GREENLET, url)
        assert ran.returncode == 0, ran.stderr

    def seconds_until(call: Callable[[], object]) -> float:
        assert call() is not False
        return time.monotonic() - began

    waiters: dict[str, Callable[[], object]] = {
        "default": lambda: mutex.acquire("order:1").release(),
        "several": lambda: mutex.acquire_all(["order:2", "user:1"]).release(),
        "permit": lambda: mutex.acquire("pool", limit=2).release(),
        "once": lambda: bool(mutex.once("once", 10**8)),
        "flight": lambda: mutex.get_or_compute("flight", lambda: b"result"),
        "leader": lambda: mutex.lead("leader", bool),
        "follower": lambda: mutex.next_holder("followed", former),
        "Lock": lambda: Lock(url, "timed", timeout=5).acquire(),
        "asyncio": lambda: asyncio.run(in_asyncio()),
        "greenlet": in_greenlet,
    }
    with ThreadPoolExecutor(len(waiters)) as pool:
        waited = dict(zip(waiters, pool.map(seconds_until, waiters.values())))
    assert {name: it for name, it in waited.items() if not UNDECLARED <= it < 20} == {}

    # A key that is still closed does not hold up an open one.
    assert is_paused(locks, "report:2") and is_paused(locks, "renewed")
    assert Lock(url, "timed:2", timeout=5).acquire(blocking=False)

    @with_redismutex(url, lambda key: key, on_unavailable="run")
    def runs_locked(key: str) -> bool:
        return mutex.locked(key)

    assert [runs_locked(key) for key in ("report:2", "order:3")] == [False, True]


def test_celery_tasks_run_when_their_key_opens(server: Server, locks: Server, tmp_path: Path) -> None:
    names = ("requeue", "retry", "decorated")
    with Worker(tmp_path, TASKS, server.port, locks.url, processes=1) as worker:
        assert worker.send("requeue").get(PATIENCE) == 0
        began = restart(locks)
        results = [worker.send(name) for name in names]
        assert [result.get(PATIENCE) for result in results] == [0, 0, 0]
        assert time.monotonic() - began >= UNDECLARED
        assert all(f"requeued tasks.{name}" in worker.log() for name in names)
    assert rest_of_pause(lambda: RedisMutex(locks.url).try_acquire("report:2")) > 30
