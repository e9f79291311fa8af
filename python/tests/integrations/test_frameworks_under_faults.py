"""The promises of the Celery and APScheduler modules, with real workers, kill -9 and 40 ms of
latency to the locks. `cargo xtask slow frameworks` runs them with 1 000 jobs each."""

from __future__ import annotations

import collections
import contextlib
import os
import signal
import subprocess
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.celery_worker import Worker
from support.relay import Relay
from support.waiting import LIMITS, eventually

JOBS = int(os.environ.get("REDISMUTEX_TEST_JOBS", "20"))
pytestmark = pytest.mark.timeout(300 + JOBS)

TASKS = (
    LIMITS
    + """
OPTIONS = dict(
    bind=True, base=MutexTask, acks_late=True, reject_on_worker_lost=True, ignore_result=True,
    mutex_settings={"expiry": SHORT_LEASE, "label": "x"},
)

@app.task(**OPTIONS, mutex_on_busy="skip", mutex_key=lambda name, kind: name)
def job(self, name, kind):
    is_first = conn.rpush(f"{name}:began", os.getpid()) == 1
    if is_first and kind == "retries":
        raise self.retry(countdown=0)
    if is_first and kind == "sends itself":
        return self.delay(name, kind).id
    if is_first and kind in ("killed", "duplicated") or kind == "duplicated and killed":
        conn.blpop(f"{name}:go", 0)
    conn.incr(f"{name}:ended")

@app.task(**OPTIONS, mutex_on_busy="retry", mutex_key="shared", default_retry_delay=0.1, max_retries=None)
def contends(self, name, kind):
    if conn.incr("inside") > 1:
        conn.incr("overlaps")
    time.sleep(0.02)
    conn.decr("inside")
    conn.incr(f"{name}:ended")
"""
)
KINDS = [
    "killed",
    "duplicated and killed",
    *["retries", "sends itself", "duplicated", "contends", "contends", "plain"] * 3,
]
# Each job in flight may occupy two processes.
IN_FLIGHT = 4


def test_each_celery_task_runs_to_its_end_once(own_server, tmp_path):
    server = own_server()
    conn = server.client()

    def drive(number):
        name, kind, task_id = f"job:{number}", KINDS[number % len(KINDS)], str(uuid.uuid4())
        task = "contends" if kind == "contends" else "job"
        worker.send(task, name, kind, task_id=task_id, ignore_result=True)
        if "killed" in kind or "duplicated" in kind:
            process = int(eventually(lambda: conn.lindex(f"{name}:began", 0)))
            if "duplicated" in kind:
                worker.send(task, name, kind, task_id=task_id, ignore_result=True)
                eventually(lambda: conn.exists(f"redismutex:{{{name}}}:queue"))
            if "killed" in kind:
                os.kill(process, signal.SIGKILL)
                if "duplicated" in kind:
                    # Celery may redeliver after the lease has ended. A message that arrives after
                    # the body has ended runs again, so the body waits for the other delivery.
                    eventually(lambda: conn.llen(f"{name}:began") > 1)
                    eventually(lambda: conn.exists(f"redismutex:{{{name}}}:queue"))
            if "duplicated" in kind:
                conn.rpush(f"{name}:go", 1)
        eventually(lambda: conn.exists(f"{name}:ended"))
        return kind

    def is_idle():
        return not conn.exists(worker.queue, "unacked")

    with (
        Relay(server.port, round_trip=0.04) as proxy,
        Worker(tmp_path, TASKS, server.port, proxy.url, 2 * IN_FLIGHT) as worker,
    ):
        with ThreadPoolExecutor(IN_FLIGHT) as drivers:
            kinds = collections.Counter(drivers.map(drive, range(JOBS)))
        eventually(is_idle)
    ends = collections.Counter(int(count) for count in conn.mget(f"job:{number}:ended" for number in range(JOBS)))
    print(f"Celery: {dict(kinds)}; jobs by number of ends: {dict(ends)}")
    assert ends == {1: JOBS}
    assert not conn.exists("overlaps")


SCHEDULER = (
    LIMITS
    + """
import os, sys, time
from datetime import datetime, timezone
import redis
from apscheduler.jobstores.redis import RedisJobStore
from apscheduler.schedulers.background import BackgroundScheduler
from redismutex.apscheduler import start_in_one_process

port, lock_url, store, adds = sys.argv[1:]
conn = redis.Redis(host="127.0.0.1", port=int(port), db=1)

def job(number):
    conn.rpush("began", number)
    time.sleep(0.02)
    conn.hset("ended", number, os.getpid())

stores = {"default": RedisJobStore(2, host="127.0.0.1", port=int(port))} if store == "shared" else {}
scheduler = BackgroundScheduler(jobstores=stores, job_defaults={"misfire_grace_time": 3600})
start_in_one_process(scheduler, lock_url, "apscheduler", expiry=SHORT_LEASE)
print("started", flush=True)
for number, due in enumerate(sys.stdin.readline().split() if adds == "True" else []):
    scheduler.add_job(job, "date", [number], run_date=datetime.fromtimestamp(float(due), timezone.utc))
print("added", flush=True)
sys.stdin.read()
"""
)
KILLS = 1 + JOBS // 250
SECONDS_BETWEEN_JOBS = 0.05


@pytest.mark.parametrize("store", ["memory", "shared"])
def test_each_fire_time_runs_once_unless_its_leader_is_killed(own_server, store):
    server = own_server()
    conn = server.client()
    with Relay(server.port, round_trip=0.04) as proxy, contextlib.ExitStack() as stack:
        processes = {}
        for index in range(KILLS + 1):
            adds = store == "memory" or index == 0
            command = [sys.executable, "-c", SCHEDULER, str(server.port), proxy.url, store, str(adds)]
            process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
            stack.callback(process.kill)
            processes[process.pid] = process
        for process in processes.values():
            assert process.stdout.readline() == b"started\n"
        first = time.time() + 0.5 + JOBS / 200
        due = [first + number * SECONDS_BETWEEN_JOBS for number in range(JOBS)]
        for process in processes.values():
            process.stdin.write(" ".join(map(repr, due)).encode() + b"\n")
            process.stdin.flush()
        # A process that is killed earlier would never add the later jobs to a shared store.
        for process in processes.values():
            assert process.stdout.readline() == b"added\n"

        # Jobs that a leader may have claimed and not ended when it was killed.
        at_risk = set()
        for kill in range(1, KILLS + 1):
            ended = JOBS * kill // (KILLS + 2)
            leader = processes.pop(int(eventually(lambda n=ended: conn.hget("ended", n))))
            leader.kill()
            leader.wait()
            # The executor has 10 threads, and starts jobs in order.
            at_risk |= {number for number in range(max(ended - 10, 0), JOBS) if due[number] <= time.time()}
        safe = set(range(JOBS)) - at_risk
        eventually(lambda: safe <= set(map(int, conn.hkeys("ended"))))
        (last,) = processes.values()
        eventually(lambda: f":{last.pid}".encode() in (conn.get("redismutex:{apscheduler}:grant") or b""))
        # Time to run again what it should not.
        time.sleep(1)
    began = collections.Counter(conn.lrange("began", 0, -1))
    print(
        f"APScheduler, {store} store: {KILLS} kills, {conn.hlen('ended')} of {JOBS} jobs ended, "
        f"{len(began)} began, {sum(began.values()) - len(began)} began twice"
    )
    assert max(began.values()) == 1
