"""What a scheduler runs after it takes over. Each scheduler stands for one process."""

from __future__ import annotations

import asyncio
import logging
import subprocess
import sys
import threading
import time
from datetime import datetime, timedelta, timezone
from unittest import mock

import pytest
from apscheduler.events import EVENT_JOB_EXECUTED, EVENT_JOB_MISSED
from apscheduler.jobstores.redis import RedisJobStore
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.schedulers.background import BackgroundScheduler

from redismutex import MutexUnavailableError, RedisMutex
from redismutex.apscheduler import start_in_one_process
from support.locks import pause, queued
from support.servers import free_port
from support.waiting import LONG_LEASE, PATIENCE, eventually

RUNS = []


def record(name):
    RUNS.append(name)


def in_seconds(seconds):
    return datetime.now(timezone.utc) + timedelta(seconds=seconds)


@pytest.fixture
def start(conn, key):
    started = []
    RUNS.clear()

    def start(label, *jobs, store=None, scheduler=None, **settings):
        scheduler = scheduler or BackgroundScheduler(
            timezone=timezone.utc,
            job_defaults={"misfire_grace_time": 3600},
            jobstores={"default": store} if store else {},
        )
        for job in jobs:
            scheduler.add_job(record, args=[label], **job)
        start_in_one_process(scheduler, conn, key, label=label, **settings)
        started.append(scheduler)
        return scheduler

    yield start
    for scheduler in reversed(started):
        if scheduler.running:
            scheduler.shutdown()


@pytest.fixture
def leader(conn, key):
    mutex = RedisMutex(conn)
    return lambda: getattr(mutex.holder(key), "label", None)


@pytest.fixture
def store(server, key):
    return lambda: RedisJobStore(1, f"{key}:jobs", f"{key}:times", host="127.0.0.1", port=server.port)


def settle(scheduler):
    """Returns when the scheduler has run all that is due."""
    done = threading.Event()
    eventually(lambda: scheduler.state == 1)
    scheduler.add_job(done.set, "date", run_date=in_seconds(0.2))
    assert done.wait(PATIENCE)


@pytest.mark.parametrize("trigger", ["date", "interval", "cron"])
def test_fire_time_of_the_leader_does_not_run_again(start, leader, transport, trigger):
    at = in_seconds(2).replace(microsecond=0)
    job = {
        "date": {"run_date": at},
        "interval": {"days": 1, "start_date": at},
        "cron": {"hour": at.hour, "minute": at.minute, "second": at.second},
    }[trigger]
    # `next_run_time`, because a trigger skips a fire time that has passed when the job is added.
    job |= {"trigger": trigger, "next_run_time": at}
    first = start("first", job, transport=transport)
    eventually(lambda: leader() == "first")
    second = start("second", job, transport=transport)
    eventually(lambda: RUNS)
    first.shutdown()
    settle(second)
    assert RUNS == ["first"]


def test_standby_that_starts_after_the_record_expired_does_not_run_it_again(start, conn, key):
    job = {"trigger": "date", "run_date": in_seconds(-2 * LONG_LEASE)}
    first = start("first", job, expiry=LONG_LEASE)
    eventually(lambda: RUNS)
    # As when the record expires, a lease after the run.
    (record_key,) = conn.keys(f"{key}:fired:*")
    assert 0 < conn.ttl(record_key) <= LONG_LEASE
    conn.delete(record_key)
    second = start("second", job, expiry=LONG_LEASE)
    eventually(lambda: not second.get_jobs())
    first.shutdown()
    settle(second)
    assert RUNS == ["first"]


def test_fire_time_without_a_leader_runs_late(start, conn, key):
    # The lease of a leader that was killed.
    conn.set(key, "somebody", px=1000)
    settle(start("second", {"trigger": "date", "run_date": in_seconds(0.3)}))
    assert eventually(lambda: RUNS) == ["second"]


def with_default_grace(store=None):
    """A scheduler, and whether each of its jobs has run or was missed."""
    scheduler = BackgroundScheduler(timezone=timezone.utc, jobstores={"default": store} if store else {})
    has_run = {}
    scheduler.add_listener(
        lambda event: has_run.update({event.job_id: event.code == EVENT_JOB_EXECUTED}),
        EVENT_JOB_EXECUTED | EVENT_JOB_MISSED,
    )
    return scheduler, has_run


def hourly(name, at, **options):
    return {"id": name, "trigger": "interval", "hours": 1, "next_run_time": at, **options}


@pytest.mark.timed
def test_time_without_a_leader_is_no_lateness_unless_the_job_has_its_own_limit(start, conn, key):
    scheduler, has_run = with_default_grace()
    at = in_seconds(0.3)
    conn.set(key, "a killed leader", px=2600)
    jobs = hourly("default", at), hourly("own", at, misfire_grace_time=2), hourly("before", in_seconds(-5))
    start("second", *jobs, scheduler=scheduler)
    eventually(lambda: len(has_run) == 3)
    assert has_run == {"default": True, "own": False, "before": False}
    assert scheduler.get_job("default").misfire_grace_time == 1


@pytest.mark.timed
def test_stored_run_starts_late_by_up_to_a_lease_and_a_pause(start, store):
    scheduler, has_run = with_default_grace(store())
    jobs = hourly("takeover", in_seconds(-35)), hourly("downtime", in_seconds(-55))
    start("second", *jobs, scheduler=scheduler, expiry=20, longest_lease=30)
    eventually(lambda: len(has_run) == 2)
    assert has_run == {"takeover": True, "downtime": False}
    assert scheduler.get_job("takeover").misfire_grace_time == 1


@pytest.mark.timed
def test_interval_that_each_process_counts_from_its_own_start_does_not_run_twice(start):
    first = start("first", hourly("job", in_seconds(0)))
    eventually(lambda: RUNS)
    scheduler, has_run = with_default_grace()
    start("second", hourly("job", in_seconds(0.1).replace(microsecond=999_999)), scheduler=scheduler)
    # The time of the standby must be over a second ago.
    time.sleep(2.2)
    first.shutdown()
    assert eventually(lambda: has_run) == {"job": False}


@pytest.mark.timed
def test_run_that_the_leader_could_not_claim_in_time_starts_late(start, monkeypatch):
    scheduler, has_run = with_default_grace()
    start("first", scheduler=scheduler)
    eventually(lambda: scheduler.state == 1)
    with monkeypatch.context() as patch:
        patch.setattr(RedisMutex, "release_by_force", mock.Mock(side_effect=MutexUnavailableError("down")))
        scheduler.add_job(int, id="job")
        time.sleep(1.3)
    assert eventually(lambda: has_run) == {"job": True}


def warnings_of(caplog):
    return [one.getMessage() for one in caplog.records if one.levelno >= logging.WARNING]


@pytest.mark.timed
@pytest.mark.parametrize("role", ["leader", "candidate"])
def test_pause_is_logged_once(own_server, key, caplog, role):
    server = own_server()
    scheduler = BackgroundScheduler()
    if role == "leader":
        start_in_one_process(scheduler, server.url, key, expiry=LONG_LEASE)
        eventually(lambda: scheduler.state == 1)
    pause(server)
    scheduler.add_job(int, "interval", seconds=0.1)
    if role == "candidate":
        start_in_one_process(scheduler, server.url, key, expiry=1)

    def about_jobs():
        # Each connection also announces the pause itself.
        return [line for line in warnings_of(caplog) if "paused" in line and not line.startswith("failover pause")]

    try:
        eventually(about_jobs)
        # Several more attempts fail in this time.
        time.sleep(1.5)
    finally:
        scheduler.shutdown()
    assert len(about_jobs()) == 1


@pytest.mark.parametrize("method", ["get_due_jobs", "update_job"])
def test_failing_store_is_logged_once_and_asked_at_a_steady_pace(start, store, caplog, monkeypatch, method):
    failing = mock.Mock(side_effect=OSError("the store is down"))
    with monkeypatch.context() as patch:
        patch.setattr(RedisJobStore, method, failing)
        began = time.monotonic()
        start("first", {"trigger": "date"}, store=store())
        eventually(lambda: failing.call_count >= 5)
        assert time.monotonic() - began > 0.5
        assert sum("the store is down" in line for line in warnings_of(caplog)) == 1
    assert eventually(lambda: RUNS) == ["first"]
    eventually(lambda: "can run again" in caplog.text)


def test_lock_is_kept_until_running_jobs_have_ended(start, leader, conn, key):
    began, may_end = threading.Event(), threading.Event()
    first = start("first")
    first.add_job(lambda: began.set() or may_end.wait(PATIENCE))
    assert began.wait(PATIENCE)
    start("second")
    eventually(lambda: queued(conn, key))
    first.shutdown(wait=False)
    # Nothing must happen, so there is no state to wait for.
    time.sleep(0.7)
    holder = leader()
    may_end.set()
    assert holder == "first"
    eventually(lambda: leader() == "second")


async def test_asyncio_scheduler_keeps_the_lock_for_a_job_in_a_thread(start, leader):
    began, may_end = threading.Event(), threading.Event()
    first = start("first", scheduler=AsyncIOScheduler(timezone=timezone.utc))
    first.add_job(lambda: began.set() or may_end.wait(PATIENCE), misfire_grace_time=None)
    assert await asyncio.to_thread(began.wait, 20)
    first.shutdown(wait=False)
    await asyncio.to_thread(eventually, lambda: not first.running)
    # Nothing must happen, so there is no state to wait for.
    await asyncio.sleep(0.7)
    holder = leader()
    may_end.set()
    assert holder == "first"
    await asyncio.to_thread(eventually, lambda: leader() is None)


def test_leader_runs_what_a_standby_adds_to_a_shared_store(start, store, conn, key):
    first = start("first", {"trigger": "date"}, store=store())
    # With no job left, the leader's scheduler sleeps until something wakes it.
    eventually(lambda: RUNS and not first.get_jobs())
    second = start("second", store=store())
    eventually(lambda: queued(conn, key))
    second.add_job(record, args=["added"])
    eventually(lambda: "added" in RUNS and not second.get_jobs())
    assert RUNS == ["first", "added"]


def test_standby_that_ends_leaves_due_jobs_in_a_shared_store(start, store, conn, key):
    conn.set(key, "somebody", ex=LONG_LEASE)
    start("standby", {"trigger": "date"}, store=store()).shutdown()
    assert conn.zcard(f"{key}:times") == 1


def test_scheduler_can_be_started_again(start, leader):
    scheduler = start("first")
    scheduler.shutdown()
    scheduler.remove_executor("default")
    settle(start("again", scheduler=scheduler))
    assert leader() == "again"


def test_settings_are_checked_at_the_call(start):
    with pytest.raises(TypeError, match="expirry"):
        start("first", expirry=3)
    with pytest.warns(UserWarning, match="block_time has no effect"):
        start("first", block_time=3)


GUNICORN = """
def {hook}:
    import os, redis
    from apscheduler.schedulers.background import BackgroundScheduler
    from redismutex.apscheduler import start_in_one_process

    conn = redis.from_url({url!r})
    scheduler = BackgroundScheduler()
    scheduler.add_job(lambda: conn.rpush("{key}:ran", os.getpid()), "interval", seconds=0.1)
    start_in_one_process(scheduler, conn, {key!r})
"""


def gunicorn(place, hook, url, key):
    (place / "conf.py").write_text(GUNICORN.format(hook=hook, url=url, key=key))
    command = [sys.executable, "-m", "gunicorn", "-c", "conf.py", "-k", "gevent", "-w", "2"]
    command += ["-b", f"127.0.0.1:{free_port()}", "--no-control-socket", "wsgiref.simple_server:demo_app"]
    with (place / "log").open("w") as log:
        return subprocess.Popen(command, cwd=place, stderr=log)


def test_gunicorn_with_gevent(server, conn, key, tmp_path):
    with gunicorn(tmp_path, "post_worker_init(worker)", server.url, key) as process:
        try:
            # The standby must have booted too: a worker loses a SIGTERM that precedes its handler.
            eventually(lambda: queued(conn, key))
            eventually(lambda: conn.llen(f"{key}:ran") >= 10)
            assert len(set(conn.lrange(f"{key}:ran", 0, -1))) == 1
        finally:
            process.terminate()
    assert not conn.exists(key)


def test_gunicorn_with_gevent_in_post_fork_names_the_right_hook(server, key, tmp_path):
    with gunicorn(tmp_path, "post_fork(server, worker)", server.url, key) as process:
        try:
            eventually(lambda: "post_worker_init" in (tmp_path / "log").read_text())
        finally:
            process.terminate()
