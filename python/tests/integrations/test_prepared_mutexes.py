"""An integration checks its settings and its server once, and still notices each change."""

import os
import socket
import warnings
from unittest import mock

import celery
import pytest
import redis

from redismutex import MutexConfigError, RedisMutex
from redismutex._mutex import binding
from redismutex.celery import MutexTask
from support.django_project import Project
from support.waiting import LIMITS, LONG_LEASE, PATIENT


@pytest.fixture
def task(server, conn, key):
    """A task that returns the holder of its lock."""
    app = celery.Celery(set_as_current=False)

    @app.task(base=MutexTask, name="job", shared=False, mutex_conn=server.url, mutex_key=key, mutex_settings={})
    def job():
        return RedisMutex(conn, **PATIENT).holder(key)

    return app.tasks["job"]


def deliver(task, task_id):
    task.push_request(id=task_id, called_directly=False)
    try:
        return task()
    finally:
        task.pop_request()


def test_each_delivery_has_its_label_and_reads_no_url(task, conn, key):
    assert deliver(task, f"{key}-1").label == f"job[{key}-1]"
    with mock.patch.object(binding, "read_client", wraps=binding.read_client) as read_client:
        assert deliver(task, f"{key}-2").label == f"job[{key}-2]"
    assert read_client.call_count == 0


def test_marker_of_a_rate_has_the_label_of_its_delivery(task, conn, key):
    task.mutex_settings = {"min_hold": 0.001, "expiry": LONG_LEASE}
    tag = deliver(task, key).value.split(":", 1)[1]
    assert RedisMutex(conn, **PATIENT).holder(f"redismutex-finished:{tag}").label == f"job[{key}]"


def test_settings_that_change_in_place_apply_to_the_next_call(task):
    task()
    task.mutex_settings["label"] = "mine"
    assert task().label == "mine"
    task.mutex_settings["label"] = ""
    assert str(os.getpid()) in task().label
    task.mutex_settings["limit"] = 1
    task()
    task.mutex_settings["limit"] = True
    with pytest.raises(MutexConfigError, match="limit"):
        task()


def test_text_for_a_switch_warns_at_each_call(task):
    task.mutex_settings = {"blocking": "false"}
    for _ in range(2):
        with pytest.warns(UserWarning, match="blocking is True or False"):
            task()


def test_another_url_applies_to_the_next_call(task, quiet_server):
    assert task() is not None
    task.mutex_conn = quiet_server.url
    assert task() is None


def test_mock_applies_to_the_next_call(task, conn):
    task()
    with mock.patch.object(socket, "getaddrinfo"), pytest.raises(MutexConfigError, match="a mock has replaced"):
        task()
    task.mutex_conn = conn
    task()
    with mock.patch.object(conn, "execute_command", side_effect=redis.RedisError("mocked")):
        with pytest.raises(Exception, match="mocked"):
            task()


def test_default_key_follows_a_replaced_body(server, conn, key):
    app = celery.Celery(set_as_current=False)

    @app.task(base=MutexTask, name=key, shared=False, mutex_conn=server.url)
    def job(first):
        return conn.exists(f'{key}:{{"first": 1}}')

    def replacement(other):
        return conn.exists(f'{key}:{{"other": 1}}')

    assert job(1)
    with mock.patch.object(app.tasks[key], "run", replacement):
        assert job(1)


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_forked_child_locks_under_its_own_name(task):
    task.mutex_settings = {"label": ""}
    task()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        child = os.fork()
    if child == 0:
        try:
            os._exit(0 if str(os.getpid()) in task().label else 1)
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0
    assert str(os.getpid()) in task().label


def test_cache_lock_keeps_no_pool_alive(server, tmp_path):
    script = """
import gc, weakref
from django.core.cache import caches
from redismutex.django import cache_client, cache_lock

cache_lock("collected", **PATIENT).release()
pool = weakref.ref(cache_client(raw_keys=True).connection_pool)
del caches["default"]
gc.collect()
print(pool())
"""
    assert Project(tmp_path, server.url).script(LIMITS + script) == "None\n"
