"""While a replica is silent, a family's first lease of over 7 s counts only after 10 s."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from redismutex import Lock
from support.celery_worker import Worker
from support.host import unix_only
from support.replicas import PRIMARY_OPTIONS, add_replicas, silence
from support.servers import Server
from support.waiting import PATIENCE

pytestmark = [unix_only, pytest.mark.timed]

SETTLES_AFTER_SECONDS = 10

TASKS = """
@app.task(base=MutexTask, time_limit=3)
def counts(name):
    return conn.incr(name)
"""


@pytest.fixture
def primary(own_server: Callable[..., Server]) -> Server:
    primary = own_server(*PRIMARY_OPTIONS)
    silence(primary, add_replicas(primary, own_server, count=1))
    return primary


def test_locks_wait_and_a_task_is_requeued(server: Server, primary: Server, tmp_path: Path, key: str) -> None:
    def seconds_for(lock: Lock, call: Callable[[], bool]) -> float:
        began = time.monotonic()
        assert call() and lock.owned()
        return time.monotonic() - began

    long = Lock(primary.url, "long", timeout=30, thread_local=False)
    short = Lock(primary.url, "short", timeout=3, thread_local=False)
    with Worker(tmp_path, TASKS, server.port, primary.url, processes=1) as worker, ThreadPoolExecutor() as pool:
        result = worker.send("counts", key)
        assert seconds_for(short, short.acquire) < SETTLES_AFTER_SECONDS / 2
        extension = pool.submit(seconds_for, short, lambda: short.extend(30))
        attempt = pool.submit(seconds_for, long, lambda: long.acquire(blocking=False))
        assert extension.result() > SETTLES_AFTER_SECONDS - 1
        assert attempt.result() > SETTLES_AFTER_SECONDS - 1
        assert 20 < primary.client().ttl("short") <= 33
        assert 20 < primary.client().ttl("long") <= 30
        assert result.get(PATIENCE) == 1
        assert "requeued tasks.counts" in worker.log()
        assert primary.client().keys("redismutex-finished*")
