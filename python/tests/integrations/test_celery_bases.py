"""A task that meets another base class or decorator has its lock, or is refused."""

import inspect

import pytest
from celery import Celery, Task, shared_task

from redismutex import MutexConfigError, once, with_redismutex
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
        worker.send(each).get(PATIENCE)
    return [line for line in worker.log().splitlines() if f"tasks.{name} " in line and "its lock" in line]


def test_later_base_class_runs_under_the_lock(worker, key):
    result = worker.send("flask_second", key)
    assert result.get(PATIENCE) == [True, 1, result.id]


@pytest.mark.parametrize(
    ("name", "remedy"),
    [
        ("flask_first", "super().__call__"),
        ("flask_first_with_retries", "super().__call__"),
        ("no_base", "base=MutexTask"),
        ("no_base_with_retries", "base=MutexTask"),
        ("async_body", "take the lock inside"),
        ("generator_body", "take the lock inside"),
    ],
)
def test_task_without_its_lock_fails_before_its_body(worker, conn, key, name, remedy):
    assert remedy in str(worker.send(name, key).get(PATIENCE, propagate=False))
    worker.send("plain").get(PATIENCE)
    assert not conn.exists(key)
    assert f"{name} has run" not in worker.log()


def test_later_base_class_runs_a_coroutine_under_the_lock(worker, key):
    assert worker.send("async_second", key).get(PATIENCE) == 1


def test_other_option_without_the_base_is_logged_once(worker):
    (line,) = warnings_after_two_runs(worker, "other_option")
    assert "base=MutexTask" in line


@pytest.mark.parametrize("name", ["cached", "own_lock", "reads_its_key", "calls_run", "plain"])
def test_task_that_needs_no_lock_runs_and_is_not_logged(worker, name):
    assert warnings_after_two_runs(worker, name) == []


class CallsRun(MutexTask):
    def __call__(self, *args):
        return self.run(*args)


class CallsSuper(MutexTask):
    def __call__(self, *args):
        return super().__call__(*args)


def new_app(**settings):
    app = Celery(broker="memory://", set_as_current=False)
    app.conf.update(settings)
    return app


def add(number):
    return number + 1


def test_eager_call_is_refused_only_if_it_has_a_server(server):
    app = new_app()
    task = app.task(add, base=CallsRun, shared=False)
    assert task.apply([1]).get() == 2
    app.conf.mutex_conn = server.url
    with pytest.raises(MutexConfigError, match="did not run"):
        task.apply([1]).get()
    assert task.run(1) == 2


def test_subclass_of_a_registered_class_keeps_its_lock_and_signature(server, conn, key):
    class First(CallsSuper):
        name = key

        def run(self, number):
            return conn.exists(f'{self.name}:{{"number": {number}}}')

    class Second(First):
        name = f"{key}:second"

    app = new_app(mutex_conn=server.url)
    for task in map(app.register_task, (First, Second)):
        assert task.apply([7]).get() == task(7) == 1


@pytest.mark.parametrize("lock", [with_redismutex("redis://h", "key"), once("redis://h", "key", every=60)])
def test_lock_above_a_task_is_refused(lock, monkeypatch):
    # Celery would add a shared task to every later app.
    monkeypatch.setattr("celery._state._on_app_finalizers", set())
    for task in new_app().task(add, shared=False), shared_task(add):
        with pytest.raises(TypeError, match=f"@{type(lock).__name__} below Celery's"):
            lock(task)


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
