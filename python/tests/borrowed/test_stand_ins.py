"""Users' tests replace parts of a library with mocks and stubs. A check of borrowed names neither
calls such a stand-in nor blames the library for what it lacks."""

from __future__ import annotations

from types import SimpleNamespace
from unittest import mock

import pytest
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.schedulers.background import BackgroundScheduler
from sqlalchemy.orm import Session

from redismutex import MutexLockError, RedisMutex, with_redismutex
from redismutex._borrowed import sqlalchemy
from redismutex.apscheduler import start_in_one_process
from support.processes import read_program, run_script
from support.waiting import LONG_LEASE


@pytest.mark.parametrize("kind", [BackgroundScheduler, AsyncIOScheduler])
def test_autospec_of_a_scheduler_is_only_started(server, key, kind):
    scheduler = mock.create_autospec(kind, instance=True)
    scheduler.running = False
    start_in_one_process(scheduler, server.url, key)
    assert scheduler.mock_calls == [mock.call.add_listener(mock.ANY, mock.ANY), mock.call.start(paused=True)]


def test_stub_of_a_scheduler_is_started(server, key):
    scheduler = SimpleNamespace(running=False, add_listener=mock.Mock(), start=mock.Mock())
    start_in_one_process(scheduler, server.url, key)
    scheduler.start.assert_called_once_with(paused=True)


def test_autospec_of_a_session_is_accepted():
    session = mock.create_autospec(Session, instance=True)
    sqlalchemy.call_before_commits(session, print)
    assert session.mock_calls == []


def test_stub_of_the_current_task_is_not_taken_for_a_running_task(server, key):
    def job():
        return "ran"

    tries = with_redismutex(server.url, key, blocking=False)(job)
    skips = with_redismutex(server.url, key, on_busy="skip")(job)
    with mock.patch("celery.current_task", SimpleNamespace(request=SimpleNamespace(id="1"))):
        assert tries() == skips() == "ran"
        with RedisMutex(server.url, expiry=LONG_LEASE).acquire(key):
            assert skips() is None
            with pytest.raises(MutexLockError):
                tries()


def test_decorator_does_not_import_celery(server, key):
    script = """
import sys, redismutex
redismutex.with_redismutex(*sys.argv[1:], on_busy="skip")(lambda: print("ran"))()
assert "celery" not in sys.modules
"""
    ended = run_script(script, server.url, key)
    assert (ended.returncode, ended.stdout) == (0, "ran\n"), ended.stderr


DJANGO = read_program("django_stand_ins")


def test_stand_ins_for_parts_of_django(server, key):
    ended = run_script(DJANGO, server.url, key)
    assert (ended.returncode, ended.stdout) == (0, ""), ended.stdout + ended.stderr
