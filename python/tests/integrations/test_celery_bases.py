"""A task that meets another base class or decorator has its lock, or is logged."""

import pytest

from support.celery_worker import Worker
from support.processes import run_script
from support.waiting import PATIENCE

TASKS = """
import asyncio, flask, redismutex

site = flask.Flask("site")

class FlaskTask(celery.Task):
    def __call__(self, *args):
        with site.app_context():
            return self.run(*args)

class FlaskFirst(FlaskTask, MutexTask): pass
class FlaskSecond(MutexTask, FlaskTask): pass

class Cached(MutexTask):
    def __call__(self, is_cached=True):
        return "cached" if is_cached else super().__call__()

class OwnLock(celery.Task):
    def __call__(self):
        with conn.lock(self.mutex_key):
            return self.run()

class Async(MutexTask):
    def __call__(self):
        return asyncio.run(super().__call__())

@app.task(base=FlaskSecond, bind=True, mutex_key=lambda key: key)
def flask_second(self, key):
    return flask.has_app_context(), conn.exists(key), self.request.id

@app.task(base=FlaskFirst)
def flask_first(): pass

@app.task(base=FlaskFirst)
def failing(): 1 / 0

@app.task(mutex_key="no base")
def no_base(): pass

@app.task(base=Async)
async def async_body(): pass

@redismutex.with_redismutex(conn, "above")
@app.task
def lock_above(): pass

@redismutex.once(conn, "above", every=60)
@celery.shared_task
def once_above(): pass

@app.task(base=Cached)
def cached(): pass

@app.task(base=OwnLock, mutex_key="own lock")
def own_lock(): pass

@app.task(base=MutexTask, mutex_key=lambda: 1 / 0)
def bad_key(): pass

@app.task
def plain(): pass
"""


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
