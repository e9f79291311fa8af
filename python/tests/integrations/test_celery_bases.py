"""A task that meets another base class or decorator has its lock, or is logged."""

import inspect

import pytest
from celery import Celery, Task

from redismutex.celery import MutexTask
from support.celery_worker import Worker
from support.processes import read_program, run_script
from support.waiting import PATIENCE

TASKS = read_program("celery_bases")


@pytest.fixture(scope="module")
def worker(server, tmp_path_factory):
    with Worker(tmp_path_factory.mktemp("bases"), TASKS, server.port, server.url, processes=1) as worker:
        yield worker


def warnings_after_two_runs(worker, name):
    # A result is stored before the warning is logged, so another task comes last.
    for each in (name, name, "plain"):
        worker.send(each).get(PATIENCE, propagate=False)
    return [line for line in worker.log().splitlines() if name in line and "its lock" in line]


def test_later_base_class_runs_under_the_lock(worker, key):
    result = worker.send("flask_second", key)
    assert result.get(PATIENCE) == [True, 1, result.id]


@pytest.mark.parametrize(
    ("name", "remedy"),
    [
        ("flask_first", "super().__call__"),
        ("failing", "super().__call__"),
        ("no_base", "base=MutexTask"),
        ("async_body", "take the lock inside"),
        ("lock_above", "@with_redismutex below Celery's"),
        ("once_above", "@once below Celery's"),
    ],
)
def test_task_without_its_lock_is_logged_once(worker, name, remedy):
    (line,) = warnings_after_two_runs(worker, name)
    assert remedy in line


@pytest.mark.parametrize("name", ["cached", "own_lock", "bad_key", "plain"])
def test_task_that_needs_no_lock_is_not_logged(worker, name):
    assert warnings_after_two_runs(worker, name) == []


class CommonBase(Task):
    mutex_conn = "unused"


class BaseWithKey(Task):
    mutex_key = "inherited"


class AnnotateAll:
    def annotate(self, task):
        return SKIP


SKIP = {"mutex_on_busy": "skip"}


@pytest.mark.parametrize(
    ("annotations", "options", "is_logged"),
    [
        ({"*": SKIP}, {}, False),
        ([AnnotateAll()], {}, False),
        (None, {"base": CommonBase}, False),
        (None, {"base": BaseWithKey}, True),
        ({"*": SKIP}, {"mutex_key": "own"}, True),
        ({"*": SKIP, "job": SKIP}, {}, True),
        (None, {"base": CommonBase, "mutex_conn": "own"}, True),
    ],
)
def test_plain_task_is_logged_only_for_an_option_of_its_own(annotations, options, is_logged, caplog):
    app = Celery(broker="memory://", set_as_current=False)
    app.conf.task_annotations = annotations

    @app.task(name="job", shared=False, **options)
    def job():
        pass

    job.apply().get()
    assert ["without its lock" in one.message for one in caplog.records] == ([True] if is_logged else [])


DJANGO = """
import os, sys
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
os.environ["DJANGO_SETTINGS_MODULE"] = "__main__"
import celery, django
from django.db import transaction
from redismutex.celery import MutexTask

django.setup()
app = celery.Celery(broker="memory://in-process")
app.conf.update(mutex_conn=sys.argv[1], task_always_eager=True)

@app.task(base=MutexTask)
def say(word):
    print(word)

with transaction.atomic():
    say.delay_on_commit("second")
    say.apply_async_on_commit(["third"])
    print("first")
"""


def test_task_is_sent_on_commit_in_a_django_project(server):
    ended = run_script(DJANGO, server.url)
    assert ended.stdout.split() == ["first", "second", "third"], ended.stderr


def test_apply_async_keeps_the_signature_that_a_mock_matches_calls_by():
    assert inspect.signature(MutexTask.apply_async) == inspect.signature(Task.apply_async)
