"""APScheduler in several processes, of which only one runs the jobs."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator

import pytest
import redis

from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, SHORT_LEASE, eventually

WORKER = """
import os, sys
import redis
from apscheduler.schedulers.background import BackgroundScheduler
from redismutex.apscheduler import start_in_one_process

url, key, expiry = sys.argv[1:]
conn = redis.from_url(url)
scheduler = BackgroundScheduler()
scheduler.add_job(lambda: conn.rpush(f"{key}:ran", os.getpid()), "interval", seconds=0.1, max_instances=9)
start_in_one_process(scheduler, conn, key, expiry=float(expiry))
print("started", flush=True)
sys.stdin.read()
"""


class Workers:
    def __init__(self, url: str, conn: redis.StrictRedis, key: str) -> None:
        self.url, self.conn, self.key = url, conn, key
        self.running: dict[int, subprocess.Popen[str]] = {}

    def start(self, count: int, expiry: float) -> None:
        command = [sys.executable, "-c", WORKER, self.url, self.key, str(expiry)]
        pipe = subprocess.PIPE
        started = [subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) for _ in range(count)]
        for process in started:
            self.running[process.pid] = process
            assert process.stdout is not None
            assert process.stdout.readline() == "started\n"

    def who_runs(self) -> int:
        """The one process whose jobs ran, once there were five."""
        ran = f"{self.key}:ran"
        self.conn.delete(ran)
        eventually(lambda: self.conn.llen(ran) >= 5)
        (one,) = set(self.conn.lrange(ran, 0, -1))
        return int(one)


@pytest.fixture
def workers(server: Server, conn: redis.StrictRedis, key: str) -> Iterator[Workers]:
    workers = Workers(server.url, conn, key)
    yield workers
    for process in workers.running.values():
        process.kill()
        process.communicate()


def test_scheduler_runs_in_one_process_and_moves(workers: Workers) -> None:
    workers.start(3, expiry=LONG_LEASE)
    first = workers.who_runs()
    ended = workers.running.pop(first)
    # Its standard input ends, hence the process: the lock is given back long before the lease ends.
    ended.communicate(timeout=PATIENCE)
    assert workers.who_runs() in workers.running


def test_scheduler_outlives_a_killed_process(workers: Workers) -> None:
    workers.start(2, expiry=SHORT_LEASE)
    first = workers.who_runs()
    killed = workers.running.pop(first)
    killed.kill()
    killed.communicate()
    assert workers.who_runs() in workers.running


@pytest.mark.timed
def test_scheduler_pauses_when_the_lock_is_lost(workers: Workers) -> None:
    workers.start(1, expiry=1)
    workers.who_runs()
    workers.conn.set(workers.key, "somebody", ex=LONG_LEASE)
    ran = f"{workers.key}:ran"

    def paused() -> bool:
        before = workers.conn.llen(ran)
        # Ten times the interval of the job.
        time.sleep(1)
        return bool(workers.conn.llen(ran) == before)

    eventually(paused)
    workers.conn.delete(workers.key)
    workers.who_runs()
