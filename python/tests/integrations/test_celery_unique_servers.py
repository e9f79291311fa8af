"""The markers of `mutex_unique_for` on each set-up, and beside the pause of other locks."""

from __future__ import annotations

import contextlib
import uuid

import celery
import pytest
import redis
from celery.exceptions import Ignore

from contract.setups import SETUPS
from redismutex import MutexConfigError, MutexPausedError, MutexUnavailableError, RedisMutex
from redismutex.celery import MutexTask
from support.waiting import PATIENCE, eventually

pytestmark = pytest.mark.timed


@pytest.fixture(autouse=True)
def _patient_sender(monkeypatch):
    """A sender that is slow sends another copy, which is not the subject here."""
    for name in "_REPLY_TIMEOUT_SECONDS", "_UNCONFIRMED_SECONDS":
        monkeypatch.setattr(f"redismutex._frameworks.celery_unique.{name}", PATIENCE)


def unique_task(conn, **options):
    app = celery.Celery(broker="memory://", set_as_current=False)
    app.conf.task_default_queue = uuid.uuid4().hex
    options = {"mutex_conn": conn, "mutex_unique_for": 600, "mutex_on_busy": "requeue", **options}
    return app.task(base=MutexTask, name=uuid.uuid4().hex, shared=False, lazy=False, **options)(job)


def job(value=None):
    return "ran"


def deliver(task):
    """Calls the task as a worker would, with the first message of its queue."""
    with task.app.connection() as broker:
        message = broker.default_channel.basic_get(task.app.conf.task_default_queue, no_ack=True)
    task.push_request(**message.headers, called_directly=False)
    try:
        return task()
    finally:
        task.pop_request()


@pytest.mark.parametrize("name", SETUPS)
def test_calls_are_merged_until_the_task_runs(name, own_server, request):
    setup = SETUPS[name](own_server, request, PATIENCE)
    for way in setup.ways:
        urls = setup.urls if name == "quorum" else setup.urls[0]
        settings = {"transport": "client" if way == "client transport" else "auto", "prefix": "app:"}
        task = unique_task(urls if way == "url" else setup.client(redis), mutex_settings=settings)
        first = task.delay()
        assert task.delay() == first, way
        assert deliver(task) == "ran"
        assert task.delay() != first, way


@pytest.mark.parametrize(
    "options",
    [{"mutex_on_busy": mode} for mode in ("raise", "skip", "retry")]
    + [{"mutex_unique_for": value} for value in (0, -1, True, "30", float("inf"))]
    + [{"expires": 60}, {"mutex_uniqe_for": 30}],
    ids=str,
)
def test_binding_refuses(server, options):
    with pytest.raises((MutexConfigError, TypeError), match="mutex_unique_for"):
        unique_task(server.url, **options)


def test_task_is_requeued_and_refunded_if_its_marker_cannot_be_freed(server, conn, key, monkeypatch):
    def fail(*_):
        raise MutexUnavailableError("the server has gone since the grant")

    task = unique_task(server.url, mutex_key=key, mutex_settings={"min_hold": 600})
    first = task.delay()
    with monkeypatch.context() as patch, pytest.raises(Ignore):
        patch.setattr(RedisMutex, "release_by_token", fail)
        deliver(task)
    assert not conn.exists(key) and task.delay() == first
    assert deliver(task) == "ran"
    assert task.delay() != first


def test_calls_are_sent_with_a_warning_if_they_cannot_be_compared(server, caplog):
    task = unique_task(server.url, serializer="pickle")
    assert task.delay({1}) != task.delay({1})
    assert caplog.text.count("are JSON") == 1


def test_calls_are_sent_with_a_warning_without_a_lock_server(caplog):
    task = unique_task(None)
    assert task.delay() != task.delay()
    assert "set mutex_conn" in caplog.text


def pause_seconds(server):
    """The length of the longest pause that `server` has recorded."""
    with server.client() as conn:
        records = [conn.get(name).split() for name in conn.keys("redismutex:*:era")]
    return max((int(record[1]) - int(record[2])) / 1e6 for record in records)


PRODUCTION = {"expiry": 15, "longest_lease": 15, "after_restart": "always_pause"}


@pytest.mark.parametrize(
    ("parameters", "keeps_data", "usual_pause"),
    [({}, True, 3), ({}, False, 7), (PRODUCTION, False, 15)],
    ids=["short pause", "full pause", "production"],
)
def test_markers_do_not_lengthen_the_pause_of_another_lock(own_server, parameters, keeps_data, usual_pause):
    server = own_server(patient=True)
    url = server.url_with(**parameters)
    other = RedisMutex(url)

    def use_other():
        with contextlib.suppress(MutexPausedError):
            other.acquire("other", block_time=0.5).release()

    use_other()
    task = unique_task(url)
    assert task.delay("saved") == task.delay("saved")
    if keeps_data:
        server.client().save()
    assert task.delay("lost") == task.delay("lost")
    server.kill()
    server.start()
    eventually(lambda: task.delay("first") == task.delay("first"))
    use_other()
    assert task.delay("later") == task.delay("later")
    assert 0 < pause_seconds(server) < usual_pause + 1
