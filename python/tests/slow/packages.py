"""Packages that use redis-py's lock, each in its real flow, switched by `patch_redis_py`.
`cargo xtask slow frameworks` installs them and names this file; the gate does not collect it. The
function changes redis-py for a whole process, so each package runs in a child."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Callable

import pytest
import redis_lock

from redismutex import MutexPausedError, RedisMutex
from support.locks import queued
from support.processes import run_program
from support.servers import Server
from support.waiting import LIMITS, LONG_LEASE, PATIENCE, Stopwatch, eventually


class Process:
    """`python ARGUMENTS` in a process group of its own, with its output in a file."""

    def __init__(self, log: Path, arguments: list[str]) -> None:
        self.log = log
        with log.open("w") as output:
            self.child = subprocess.Popen(
                [sys.executable, "-u", *arguments],
                cwd=log.parent,
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    def count(self, text: str) -> int:
        return self.log.read_text().count(text)

    def wait_for(self, text: str, times: int = 1) -> None:
        eventually(lambda: self.count(text) >= times or self.child.poll() is not None)
        assert self.count(text) >= times, f"it exited without printing {text!r}"

    def kill(self) -> None:
        if self.child.poll() is None:
            os.killpg(self.child.pid, signal.SIGKILL)
        with self.child:  # Closes the pipe and waits.
            pass


class Project:
    """A user's module `app`, which calls `patch_redis_py`, and its server and processes."""

    def __init__(self, server: Server, directory: Path) -> None:
        self.server, self.directory, self.conn = server, directory, server.client()
        self.processes: list[Process] = []

    def write(self, source: str, **settings: Any) -> None:
        patch = f"import redis, redismutex\nredismutex.patch_redis_py(**{settings!r})"
        url = f"redis://127.0.0.1:{self.server.port}/1"
        (self.directory / "app.py").write_text(f"{patch}\n{LIMITS}\nURL = {url!r}\n{source}")

    def start(self, *arguments: str) -> Process:
        self.processes.append(Process(self.directory / f"{len(self.processes)}.log", list(arguments)))
        return self.processes[-1]

    def call(self, code: str) -> Process:
        return self.start("-c", f"from app import *\n{code}")

    def celery(self, arguments: str) -> Process:
        return self.start("-m", "celery", "-A", "app", *arguments.split(), "--loglevel", "info")

    def run(self, code: str) -> str:
        ended = run_program([sys.executable, "-c", f"from app import *\n{code}"], cwd=self.directory)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout.strip()

    def was_granted(self, key: str) -> bool:
        """Whether `key` was locked by redismutex: redis-py's lock records no grant."""
        return bool(self.conn.exists(f"redismutex:{{{key}}}:grant"))

    def is_paused(self) -> bool:
        try:
            RedisMutex(self.conn).try_acquire("free").release()
        except MutexPausedError:
            return True
        return False

    def restart_server(self, keeps_data: bool) -> None:
        """A clean restart. The server saves as it stops, so that it loses no write."""
        self.conn.config_set("save", "3600 1" if keeps_data else "")
        self.server.signal("SIGTERM")
        self.server.process.wait()
        self.server.start()


@pytest.fixture
def project(own_server: Callable[..., Server], tmp_path: Path) -> Iterator[Project]:
    project = Project(own_server(), tmp_path)
    yield project
    for process in project.processes:
        process.kill()
        print(f"--- {process.child.args}\n{process.log.read_text()}")


WORKER = "worker --pool solo --without-mingle --without-gossip"
EVENTLET_WORKER = WORKER.replace("solo", "eventlet")
restarts = pytest.mark.parametrize("keeps_data", [True, False], ids=["clean", "empty"])

BEAT_TIMEOUT_SECONDS = 6
BEAT_KEY = "redbeat::lock"
SENT = "Sending due task"
REDBEAT = """
import celery

app = celery.Celery("app", broker=URL)
app.conf.update(
    beat_scheduler="redbeat.RedBeatScheduler",
    beat_max_loop_interval=1,
    beat_schedule={"tick": {"task": "tick", "schedule": 1}},
    redbeat_redis_url=URL,
)

@app.task(name="tick")
def tick():
    with redis.from_url(URL).lock("tick", timeout=SHORT_LEASE):
        print("ticked")
"""


def start_beats(project: Project, timeout: int = BEAT_TIMEOUT_SECONDS, **settings: Any) -> tuple[Process, Process]:
    project.write(f"{REDBEAT}\napp.conf.redbeat_lock_timeout = {timeout}", **settings)
    leader = project.celery("beat")
    leader.wait_for(SENT)
    standby = project.celery("beat")
    eventually(lambda: queued(project.conn, BEAT_KEY))
    return leader, standby


@pytest.mark.parametrize("ticks", [0, 20])
def test_redbeat_standby_takes_over_within_timeout(project: Project, ticks: int) -> None:
    """Each tick extends the lock, which must replace its time and not add to it."""
    leader, standby = start_beats(project)
    leader.wait_for(SENT, leader.count(SENT) + ticks)
    assert not standby.count(SENT)
    leader.kill()
    assert 0 < project.conn.pttl(BEAT_KEY) <= BEAT_TIMEOUT_SECONDS * 1000
    with Stopwatch() as takeover:
        standby.wait_for("Acquired lock")
    print(f"the standby took over in {takeover.seconds:.1f} s")
    assert takeover.seconds < BEAT_TIMEOUT_SECONDS + 1
    standby.wait_for(SENT, 3)
    assert 0 < project.conn.pttl(BEAT_KEY) <= BEAT_TIMEOUT_SECONDS * 1000
    assert not leader.count("Traceback") and not standby.count("Traceback")


def test_redbeat_hands_over_when_stopped(project: Project) -> None:
    leader, standby = start_beats(project)
    leader.child.terminate()
    assert leader.child.wait(PATIENCE) == 0
    standby.wait_for(SENT)
    assert leader.count("Releasing lock") and not leader.count("Traceback")


def test_redbeat_and_eventlet_worker_go_on_after_clean_restart(project: Project) -> None:
    """The leader is killed and its lock deleted, so that the test does not depend on whether it
    meets the outage."""
    leader, standby = start_beats(project, reply_timeout=PATIENCE)
    worker = project.celery(EVENTLET_WORKER)
    worker.wait_for("ticked")
    leader.kill()
    project.restart_server(keeps_data=True)
    project.conn.delete(BEAT_KEY)
    with Stopwatch() as takeover:
        standby.wait_for("Acquired lock")
    print(f"the standby took over in {takeover.seconds:.1f} s")
    standby.wait_for(SENT)
    worker.wait_for("ticked", worker.count("ticked") + 3)
    assert worker.count("ignores a setting") == 1 and not worker.count("MutexConfigError")


def test_redbeat_standby_does_not_wait_for_lease_of_kombu(project: Project) -> None:
    """A worker tries kombu's lock of 300 s whenever it connects."""
    leader, standby = start_beats(project)
    worker = project.celery(f"{WORKER} --queues other")
    eventually(lambda: project.conn.info("clients")["blocked_clients"])
    leader.kill()
    project.restart_server(keeps_data=False)
    with Stopwatch() as takeover:
        standby.wait_for("Acquired lock")
    print(f"the standby took over in {takeover.seconds:.1f} s")
    assert takeover.seconds < 2 * BEAT_TIMEOUT_SECONDS
    worker.wait_for("Connected to", 2)


ONCE_KEY = "qo_report_day-Monday"
CELERY_ONCE = """
import celery, celery_once

app = celery.Celery("app", broker=URL)
settings = {"url": URL, "blocking_timeout": 10 * PATIENCE}
app.conf.ONCE = {"backend": "celery_once.backends.Redis", "settings": settings}

@app.task(base=celery_once.QueueOnce, name="report")
def report(day):
    print(f"report for {day}")

def send(day):
    try:
        report.delay(day)
        print(day, "sent")
    except celery_once.AlreadyQueued:
        print(day, "AlreadyQueued")
"""


def test_celery_once_refuses_duplicate_until_task_has_run(project: Project) -> None:
    project.write(CELERY_ONCE)
    assert project.run("send('Monday')") == "Monday sent"
    # The lock has outlived the process that took it.
    assert project.run("send('Monday'); send('Friday')") == "Monday AlreadyQueued\nFriday sent"
    worker = project.celery(WORKER)
    worker.wait_for("report for Friday")
    assert project.run("send('Monday')") == "Monday sent"
    worker.wait_for("succeeded", 3)
    assert worker.count("report for Monday") == 2


def test_celery_once_leaves_no_records(project: Project) -> None:
    """celery-once ends its locks with `DEL`, which would leave each grant record for an hour."""
    project.write(CELERY_ONCE)
    worker = project.celery(WORKER)
    project.run("for day in range(1000): send(day)")
    for done in range(100, 1001, 100):
        worker.wait_for("succeeded", done)
    eventually(lambda: not project.conn.keys("qo_*"))
    assert len(project.conn.keys("redismutex:*")) == 0


@restarts
def test_celery_once_sends_at_once_after_restart(project: Project, keeps_data: bool) -> None:
    project.write(CELERY_ONCE, longest_lease=LONG_LEASE)
    sender = project.call("send('Monday'); input(); send('Friday'); send('Monday')")
    sender.wait_for("Monday sent")
    project.restart_server(keeps_data)
    sender.child.communicate(b"\n", PATIENCE)
    assert sender.count("Friday sent")
    assert sender.count("Monday AlreadyQueued") == keeps_data
    project.celery(WORKER).wait_for("report for Friday")


DOGPILE = """
import dogpile.cache

arguments = {"url": URL, "distributed_lock": True, "thread_local_lock": False, "lock_timeout": %r}
region = dogpile.cache.make_region().configure("dogpile.cache.redis", arguments=arguments)

def get(value, expiration_time=None):
    def create():
        print("creating")
        redis.from_url(URL, socket_timeout=None).blpop("finish")
        return value

    print("got", region.get_or_create("page", create, expiration_time))
"""


@pytest.mark.parametrize("timeout", [None, 60])
def test_dogpile_creates_once_and_serves_stale_value_meanwhile(project: Project, timeout: Any) -> None:
    project.write(DOGPILE % timeout)
    creator = project.call("get('first')")
    creator.wait_for("creating")
    waiters = [project.call("get('other')") for _ in range(2)]
    eventually(lambda: queued(project.conn, "_lockpage") == 2)
    project.conn.rpush("finish", 1)
    for process in (creator, *waiters):
        process.wait_for("got first")
    assert not any(waiter.count("creating") for waiter in waiters)

    renewer = project.call("get('second', expiration_time=0)")
    renewer.wait_for("creating")
    assert project.run("get('other', expiration_time=0)") == "got first"
    project.conn.rpush("finish", 1)
    renewer.wait_for("got second")
    assert not project.conn.exists("_lockpage")


@restarts
@pytest.mark.parametrize("settings", [{}, {"longest_lease": LONG_LEASE}], ids=["defaults", "strict"])
def test_dogpile_does_not_wait_after_restart(project: Project, keeps_data: bool, settings: Any) -> None:
    """The pause would outlast PATIENCE. The program's own lock begins one beside dogpile.cache."""
    project.write(DOGPILE % LONG_LEASE, **settings)
    own = "own.acquire(blocking=False) and own.release()"
    reader = project.call(
        f"own = redismutex.Lock(URL, 'own', LONG_LEASE, on_pause='return_false', **{settings})\n"
        f"{own}; get('first'); input()\n"
        f"{own}; region.delete('page'); get('second')"
    )
    project.conn.rpush("finish", 1)
    reader.wait_for("got first")
    project.restart_server(keeps_data)
    project.conn.rpush("finish", 1)
    reader.child.communicate(b"\n", PATIENCE)
    assert reader.count("got second") and project.was_granted("_lockpage")
    assert project.is_paused()


DJANGO_REDIS = """
from django.conf import settings

settings.configure(CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL}})
from django.core.cache import cache

def work(name):
    with cache.lock("report", timeout=LONG_LEASE) as lock:
        print("holding")
        redis.from_url(URL, socket_timeout=None).blpop("finish")
        cache.set("turns", [*cache.get("turns", []), (lock.fence, name)])
    print("released")
"""


def test_django_redis_serves_waiters_in_order(project: Project) -> None:
    project.write(DJANGO_REDIS)
    project.call("work('a')").wait_for("holding")
    for place, name in enumerate("bc", 1):
        project.call(f"work({name!r})")
        eventually(lambda place=place: queued(project.conn, ":1:report") == place)
    assert project.run("print(cache.lock('report').acquire(blocking=False))") == "False"
    project.conn.rpush("finish", 1, 1, 1)
    for process in project.processes:
        process.wait_for("released")
    by_time_and_fence = "turns = cache.get('turns'); print(*(name for _, name in turns + sorted(turns)))"
    assert project.run(by_time_and_fence) == "a b c a b c"


KOMBU = """
import contextlib, kombu

options = {"visibility_timeout": 1, "global_keyprefix": %r}
queue = kombu.Connection(URL, transport_options=options).SimpleQueue("jobs")

def consume():
    while True:
        with contextlib.suppress(queue.Empty):
            print("got", queue.get(timeout=1).payload)
"""


@pytest.mark.parametrize("prefix", ["", "shop:"])
def test_kombu_restores_message_of_killed_consumer(project: Project, prefix: str) -> None:
    """kombu restores unacknowledged messages under the lock `unacked_mutex`."""
    project.write(KOMBU % prefix)
    mutex = f"{prefix}unacked_mutex"
    first = project.call("queue.put('letter'); print('got', queue.get().payload); input()")
    first.wait_for("got letter")
    first.kill()
    time.sleep(1)  # The visibility timeout.
    with project.conn.lock(mutex):
        project.run("queue.channel.qos.restore_visible()")
        assert project.conn.hlen(f"{prefix}unacked") == 1
    project.call("consume()").wait_for("got letter")
    assert not project.was_granted(mutex)
    eventually(lambda: not project.conn.exists(mutex))


CELERY = """
import celery, time

app = celery.Celery("app", broker=URL)
conn = redis.from_url(URL, socket_timeout=PATIENCE)

@app.task(name="report", bind=True, max_retries=None)
def report(task, day):
    lock = conn.lock(f"report:{day}", timeout=LONG_LEASE)
    if not lock.acquire(blocking=False):
        raise task.retry(countdown=1)
    print(f"report for {day}")
    lock.release()

@app.task(name="nap")
def nap():
    time.sleep(2)
"""


@restarts
def test_task_that_retries_a_busy_lock_survives_restart(project: Project, keeps_data: bool) -> None:
    """The task handles only `False`, so it needs the pause to look like a busy lock."""
    project.write(CELERY, on_pause="return_false")
    worker = project.celery(WORKER)
    project.run("report.delay('Monday')")
    worker.wait_for("succeeded")
    # A worker that does not poll yet would not notice the restart, and so would not connect anew.
    eventually(lambda: project.conn.info("clients")["blocked_clients"])
    project.restart_server(keeps_data)
    project.run("report.delay('Friday')")
    eventually(lambda: worker.count("report for Friday") or worker.count("Retry in") or worker.count("raised"))
    assert not worker.count("raised unexpected")
    assert worker.count("Retry in") and project.is_paused()


def test_busy_eventlet_worker_works_on_with_reply_timeout(project: Project) -> None:
    """Under eventlet, locks go through the client, which cannot honour `reply_timeout`. A worker
    tries kombu's lock while it is too busy to fetch a task."""
    project.write(CELERY, reply_timeout=10)
    project.run("for _ in range(3): nap.delay()\nreport.delay('Friday')")
    worker = project.celery(f"{EVENTLET_WORKER} --concurrency 1 --prefetch-multiplier 1")
    worker.wait_for("succeeded", 4)
    assert worker.child.poll() is None and not worker.count("Traceback")
    assert worker.count("ignores a setting") == 1


TASKIQ = """
import asyncio, taskiq_redis

broker = taskiq_redis.RedisStreamBroker(URL, consumer_id="0", idle_timeout=0)

@broker.task(task_name="report")
async def report(day):
    async with redis.asyncio.from_url(URL) as conn, conn.lock(day):
        print(f"report for {day}")

async def send(day):
    await broker.startup()
    await report.kiq(day)
    await broker.shutdown()
"""


def test_taskiq_claims_message_on_pipeline_with_plain_lock(project: Project) -> None:
    """After each read, the worker claims abandoned messages under a lock on a pipeline."""
    project.write(TASKIQ)
    project.run("asyncio.run(send('Monday'))")
    assert project.conn.xreadgroup("taskiq", "dead", {"taskiq": ">"})
    project.run("asyncio.run(send('Friday'))")
    worker = project.start("-m", "taskiq", "worker", "app:broker", "--workers", "1")
    worker.wait_for("report for Monday")
    assert project.was_granted("Monday")
    assert not project.was_granted("autoclaim:taskiq:taskiq")
    assert not worker.count("Traceback")


def test_waiter_of_python_redis_lock_needs_a_timeout(quiet_conn):
    """Our release does not wake it, as docs/switching/other-libraries.md says."""
    with ThreadPoolExecutor() as pool:
        patient, timed = (redis_lock.Lock(quiet_conn, "report") for _ in range(2))
        with RedisMutex(quiet_conn, renew=True).acquire("lock:report"):
            asleep, awake = pool.submit(patient.acquire), pool.submit(timed.acquire, timeout=5)
            eventually(lambda: quiet_conn.info("clients")["blocked_clients"] == 2)
        assert awake.result(PATIENCE) and not asleep.done()
        timed.release()
        assert asleep.result(PATIENCE)
