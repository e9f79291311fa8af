"""Retries, duplicates and redeliveries of a `MutexTask`, in a real worker, 40 ms from the locks."""

from __future__ import annotations

import itertools
import subprocess
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import celery
import pytest
from celery.exceptions import Ignore

from redismutex import MutexConfigError, RedisMutex
from redismutex.celery import MutexTask
from support.celery_worker import Worker
from support.processes import read_program
from support.relay import Relay
from support.waiting import LIMITS, LONG_LEASE, PATIENCE, PATIENT, eventually

TASKS = LIMITS + read_program("celery_deliveries")


@pytest.fixture(scope="module")
def worker(server, tmp_path_factory):
    with Relay(server.port, round_trip=0.04) as proxy:
        with Worker(tmp_path_factory.mktemp("celery"), TASKS, server.port, proxy.url, processes=2) as worker:
            yield worker


def test_retry_without_countdown_is_not_skipped(worker, conn, key):
    assert worker.send("retries", key).get(timeout=PATIENCE) == "done"
    assert conn.llen(f"{key}:runs") == 9


def test_task_that_sends_itself_is_not_skipped(worker, conn, key):
    worker.send("sends_itself", key, 2)
    eventually(lambda: conn.lrange(f"{key}:runs", 0, -1) == [b"2", b"1", b"0"])


def test_task_that_replaces_itself_is_no_duplicate(worker, key):
    assert worker.send("replaces_itself", key, 2).get(timeout=PATIENCE) == "done"


def test_task_that_calls_itself_does_not_wait_for_itself(worker, key):
    assert worker.send("calls_itself", key, 1).get(timeout=PATIENCE) is None


def test_redelivery_runs_whatever_the_label(worker, key):
    assert worker.send("dies_once", key).get(timeout=PATIENCE) == "done"


@pytest.mark.parametrize("task", ["decorated_retries", "decorated_dies_once"])
def test_decorator_does_not_skip_a_retry_or_a_redelivery(worker, key, task):
    assert worker.send(task, key).get(timeout=PATIENCE) == "done"


def test_duplicate_of_a_running_delivery_is_skipped_and_keeps_its_result(worker, conn, key):
    task_id = str(uuid.uuid4())
    result = worker.send("waits", key, task_id=task_id)
    eventually(lambda: conn.llen(f"{key}:runs"))
    worker.send("waits", key, task_id=task_id)
    eventually(lambda: conn.exists(f"redismutex:{{{key}}}:queue"))
    conn.rpush(f"{key}:go", 1, 1)
    assert result.get(timeout=PATIENCE) == "done"
    eventually(lambda: f'skipped tasks.waits[{task_id}]: lock "{key}" was held by a duplicate' in worker.log())
    assert conn.llen(f"{key}:runs") == 1
    # Once it has ended, the id may be used again.
    eventually(lambda: not conn.exists(key))
    worker.send("waits", key, task_id=task_id)
    eventually(lambda: conn.llen(f"{key}:runs") == 2)


@pytest.mark.parametrize("task", ["limited_dies_once", "decorated_limited_dies_once"])
def test_redelivery_is_requeued_before_its_time_limit(worker, conn, key, task):
    result = worker.send(task, key)
    eventually(lambda: f"requeued tasks.{task}[{result.id}]" in worker.log())
    # Ends the lease of the dead worker.
    RedisMutex(conn).release_by_force(key)
    assert result.get(timeout=PATIENCE) == "done"


def test_decorator_skips_a_requeued_retry_after_one_lease_in_all(worker, conn, key):
    conn.set(key, "another client", ex=LONG_LEASE)
    result = worker.send("decorated_short_lease", key, retries=1)
    assert result.get(timeout=PATIENCE) is None
    assert f"requeued tasks.decorated_short_lease[{result.id}]" in worker.log()


@pytest.mark.parametrize("task", ["waits", "waits_with_a_permit"])
def test_requeued_duplicate_is_still_ignored(worker, conn, key, task):
    result = worker.send(task, key)
    eventually(lambda: conn.llen(f"{key}:runs"))
    worker.send(task, key, task_id=result.id, time_limit=3)
    name = f"tasks.{task}[{result.id}]"
    eventually(lambda: worker.log().count(f"requeued {name}") > 1 or conn.llen(f"{key}:runs") > 1)
    conn.rpush(f"{key}:go", 1, 1)
    assert conn.llen(f"{key}:runs") == 1
    eventually(lambda: f'skipped {name}: lock "{key}" was held by a duplicate' in worker.log())
    assert conn.llen(f"{key}:runs") == 1


def test_new_work_under_a_used_id_is_no_duplicate(worker, conn, key):
    conn.rpush(f"{key}:go", 1)
    result = worker.send("waits", key)
    assert result.get(timeout=PATIENCE) == "done"
    with RedisMutex(conn, label="web-3", renew=True, **PATIENT).acquire(key):
        worker.send("waits", key, task_id=result.id)
        eventually(lambda: f"skipped tasks.waits[{result.id}]" in worker.log())
    assert f'skipped tasks.waits[{result.id}]: lock "{key}" is held by "web-3"' in worker.log()


def test_skip_logs_one_line_with_key_and_holder(worker, conn, key):
    with RedisMutex(conn, label="web-3", renew=True, **PATIENT).acquire(key):
        result = worker.send("waits", key)
        assert result.get(timeout=PATIENCE) is None
    assert worker.log().count(f'skipped tasks.waits[{result.id}]: lock "{key}" is held by "web-3"') == 1


def body():
    return "done"


def task_with(**options):
    app = celery.Celery("here", broker="memory://", set_as_current=False)
    return app.task(body, base=MutexTask, lazy=False, shared=False, **options)


@pytest.mark.parametrize("block_time", [PATIENCE, None])
def test_block_time_in_the_settings_makes_the_task_wait(conn, key, block_time):
    task = task_with(mutex_conn=conn, mutex_key=key, mutex_settings={"block_time": block_time})
    started = time.monotonic()
    conn.set(key, "somebody", px=400)
    assert task() == "done"
    assert time.monotonic() - started > 0.1


def test_default_expiry_fits_longest_lease(conn, key):
    task = task_with(mutex_conn=conn, mutex_key=key, mutex_settings={"longest_lease": 10})
    task.run = lambda: conn.pttl(key)
    assert 0 < task() <= 10000


@pytest.mark.parametrize(
    ("options", "error", "named"),
    [
        ({"mutex_settings": {"expirry": 3}}, TypeError, "expirry"),
        ({"mutex_settings": {"expiry": -1}}, MutexConfigError, "expiry"),
        ({"mutex_setings": {"expiry": 3}}, MutexConfigError, "mutex_settings"),
        ({"mutex_onbusy": "skip"}, MutexConfigError, "mutex_on_busy"),
    ],
)
def test_bad_setting_fails_when_the_task_is_defined(options, error, named):
    with pytest.raises(error, match=named):
        task_with(**options)


@pytest.mark.parametrize("url", ["redis://:{}@127.0.0.1:{}/1", "reddis://:{}@127.0.0.1:{}/1"])
def test_no_password_in_a_result(own_server, key, url):
    server = own_server("--requirepass", "another")
    password = uuid.uuid4().hex
    result = task_with(mutex_conn=url.format(password, server.port), mutex_key=key).apply()
    assert result.failed()
    assert password not in f"{result.result!r} {result.result.args} {result.traceback}"


def test_no_password_in_celery_report(tmp_path):
    (tmp_path / "tasks.py").write_text(
        "import celery, redismutex.celery\n"
        "app = celery.Celery(broker='memory://')\n"
        "app.conf.mutex_conn = 'redis://:S3cret@127.0.0.1/1'\n"
    )
    command = [sys.executable, "-m", "celery", "-A", "tasks", "report"]
    report = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, check=True, timeout=PATIENCE
    ).stdout
    assert "mutex_conn" in report
    assert "S3cret" not in report


def test_duplicate_waits_for_a_twin_that_takes_the_lock_just_before_it(server, conn, key, monkeypatch):
    app = celery.Celery("twins", broker="memory://", set_as_current=False)

    @app.task(
        base=MutexTask, mutex_conn=server.url, mutex_key=key, mutex_settings={"expiry": LONG_LEASE}, shared=False
    )
    def work():
        conn.rpush(f"{key}:runs", 1)
        return conn.blpop(f"{key}:go", PATIENCE) and "done"

    task = work._get_current_object()

    def deliver():
        task.push_request(id=key, called_directly=False)
        try:
            return task()
        finally:
            task.pop_request()

    # The duplicate's first look finds the lock free, as it does between a lease and the next grant.
    looks, holder = itertools.count(), RedisMutex.holder
    monkeypatch.setattr(RedisMutex, "holder", lambda *args: holder(*args) if next(looks) else None)
    with ThreadPoolExecutor() as pool:
        first = pool.submit(deliver)
        eventually(lambda: conn.exists(f"{key}:runs"))
        duplicate = pool.submit(deliver)
        eventually(lambda: duplicate.done() or conn.exists(f"redismutex:{{{key}}}:queue"))
        conn.rpush(f"{key}:go", 1)
    assert first.result() == "done"
    with pytest.raises(Ignore):
        duplicate.result()
