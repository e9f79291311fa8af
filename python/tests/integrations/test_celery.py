"""Celery tasks under a lock, in a real worker with a Redis broker."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import celery
import pytest
import redis

from redismutex import MutexConfigError, MutexLockError, MutexUnavailableError, RedisMutex
from redismutex.celery import MutexTask
from support.processes import read_program
from support.servers import Server
from support.waiting import PATIENCE, PATIENT, eventually

JOBS = read_program("celery_jobs")


@pytest.fixture(scope="module")
def jobs(server: Server, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    """The tasks, and a worker with two processes that runs them."""
    place: Path = tmp_path_factory.mktemp("celery")
    (place / "redismutex_test_jobs.py").write_text(JOBS)
    # The broker refuses the parameters of `server.url`.
    url = server.url.partition("?")[0]
    environment = {**os.environ, "TEST_URL": url}
    command = [sys.executable, "-m", "celery", "-A", "redismutex_test_jobs", "worker", "-c", "2", "-l", "warning"]
    with pytest.MonkeyPatch.context() as patch, (place / "log").open("w") as log:
        patch.setenv("TEST_URL", url)
        patch.syspath_prepend(str(place))
        import redismutex_test_jobs

        worker = subprocess.Popen(command, cwd=place, env=environment, stdout=log, stderr=log)
        try:
            yield redismutex_test_jobs
        finally:
            worker.terminate()
            worker.wait(PATIENCE)
            print((place / "log").read_text())
            redismutex_test_jobs.conn.close()
            redismutex_test_jobs.app.close()


def test_busy_task_is_skipped(jobs: Any, conn: redis.StrictRedis, key: str) -> None:
    first = jobs.skip.delay(key, True)
    eventually(lambda: conn.llen(key))
    # The same call, written in another way.
    assert jobs.skip.delay(name=key, waits=True).get(timeout=PATIENCE) is None
    assert conn.llen(key) == 1
    # Another call, which lets the first one end.
    assert jobs.skip.delay(key).get(timeout=PATIENCE) == "done"
    assert first.get(timeout=PATIENCE) == "done"


def test_busy_task_is_retried_until_it_has_the_lock(jobs: Any, conn: redis.StrictRedis, key: str) -> None:
    guard = RedisMutex(conn, **PATIENT).acquire(key)
    result = jobs.retry.delay(key)
    eventually(lambda: result.state == "RETRY")
    guard.release()
    assert result.get(timeout=PATIENCE) == "done"


def test_task_of_a_killed_worker_is_done_by_the_next(jobs: Any, key: str) -> None:
    begun = time.monotonic()
    assert jobs.dies_once.delay(key).get(timeout=PATIENCE) is True
    # Not before the lease of the dead one has ended.
    assert time.monotonic() - begun > 2


def test_task_that_is_called_takes_the_lock_too(server: Server, conn: redis.StrictRedis, key: str) -> None:
    app = celery.Celery("here", broker="memory://")

    @app.task(base=MutexTask, mutex_conn=conn, mutex_key=key)
    def task() -> bool:
        return RedisMutex(conn).try_acquire(key) is None

    assert task() is True
    with RedisMutex(conn, **PATIENT).acquire(key), pytest.raises(MutexLockError):
        task()
    assert not conn.exists(key)


def test_task_says_what_it_lacks(conn: redis.StrictRedis) -> None:
    app = celery.Celery("here", broker="memory://")

    @app.task(base=MutexTask)
    def task(_: Any) -> None: ...

    with pytest.raises(MutexConfigError, match="mutex_conn"):
        task(1)
    app.conf.mutex_conn = conn
    with pytest.raises(MutexConfigError, match="mutex_key"):
        task(object())
    with pytest.raises(ValueError, match="mutex_on_busy"):
        app.task(base=MutexTask, mutex_on_busy="wait", name="odd", lazy=False)(unused)


def default_key_of(conn: redis.StrictRedis, key: str, *args: Any, **kwargs: Any) -> str:
    """What follows the task's name in its key."""

    @celery.Celery("here", broker="memory://").task(base=MutexTask, name=key, mutex_conn=conn, shared=False)
    def task(first: Any = None, *rest: Any, **named: Any) -> Any:
        return conn.keys(f"{key}:*")

    (name,) = task(*args, **kwargs)
    return str(name.decode().removeprefix(f"{key}:"))


def test_default_key_shows_no_argument_that_can_be_a_secret(conn: redis.StrictRedis, key: str) -> None:
    calls = [(["secret"], {}), ([7, "secret"], {}), ([], {"password": "secret"}), ([{"secret": 1}], {})]
    names = {default_key_of(conn, key, *args, **kwargs) for args, kwargs in calls}
    assert len(names) == len(calls)
    assert all(re.fullmatch("[0-9a-f]{64}", name) for name in names)


def test_default_key_of_ids_is_that_of_the_last_release(conn: redis.StrictRedis, key: str) -> None:
    shown = '{"first": 7, "named": {"full": true}, "rest": [0.5, null]}'
    assert default_key_of(conn, key, 7, 0.5, None, full=True) == shown
    order = uuid.uuid4()
    assert order.hex in default_key_of(conn, key, order).replace("-", "")


@pytest.mark.parametrize(
    ("schema", "settings", "start"),
    [("shop", {}, "shop:{"), ("public", {}, "{"), ("main", {"PUBLIC_SCHEMA_NAME": "main"}, "{")],
)
def test_default_key_has_any_schema_but_the_public_one(conn, key, monkeypatch, schema, settings, start):
    conf = SimpleNamespace(settings=SimpleNamespace(configured=True, **settings))
    database = SimpleNamespace(connection=SimpleNamespace(schema_name=schema))

    @celery.Celery("here", broker="memory://").task(base=MutexTask, name=key, mutex_conn=conn, lazy=False)
    def task() -> Any:
        return conn.keys(f"{key}:*")

    monkeypatch.setitem(sys.modules, "django.conf", conf)
    monkeypatch.setitem(sys.modules, "django.db", database)
    assert task() == [f"{key}:{start}}}".encode()]


def unused() -> None: ...


@pytest.fixture(autouse=True)
def _unshared_tasks(monkeypatch):
    """Celery adds each task to every later app, where an invalid one would fail another test."""
    monkeypatch.setattr("celery._state._on_app_finalizers", set(celery._state._on_app_finalizers))


def test_task_is_retried_while_the_server_is_away(key: str) -> None:
    app = celery.Celery("away", broker="memory://")
    tried: list[int] = []

    def key_of_call() -> str:
        tried.append(1)
        return key

    @app.task(
        base=MutexTask,
        mutex_conn="redis://127.0.0.1:1",
        mutex_key=key_of_call,
        mutex_on_busy="retry",
        max_retries=2,
    )
    def task() -> None: ...

    with pytest.raises(MutexUnavailableError):
        task.apply().get()
    assert len(tried) == 3


def test_calls_of_a_task_share_a_connection(quiet_server: Server, quiet_conn: redis.StrictRedis, key: str) -> None:
    server, conn = quiet_server, quiet_conn
    app = celery.Celery("shared", broker="memory://")
    app.conf.mutex_conn = server.url

    @app.task(base=MutexTask, mutex_key=key)
    def task() -> int:
        return int(conn.info("stats")["total_connections_received"])

    first = task()
    assert [task() for _ in range(5)][-1] - first <= 2
