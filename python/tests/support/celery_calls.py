"""Celery tasks of both kinds, which a test calls in its own process as a worker would."""

import uuid

import celery
from celery.exceptions import Ignore

from redismutex import with_redismutex
from redismutex.celery import MutexTask
from support.waiting import LONG_LEASE


def define(function, **options):
    app = celery.Celery("here", broker="memory://", set_as_current=False)
    return app.task(function, name=str(uuid.uuid4()), lazy=False, shared=False, **options)


def based(url, key, function, settings=(), on_busy="requeue", **options):
    options.update(mutex_conn=url, mutex_key=key, mutex_settings={"expiry": LONG_LEASE, **dict(settings)})
    return define(function, base=MutexTask, mutex_on_busy=on_busy, **options)


def decorated(url, key, function, settings=(), on_busy="requeue", **options):
    settings = {"blocking": "block_time" in settings, "expiry": LONG_LEASE, **dict(settings)}
    locked = with_redismutex(url, key, on_busy=on_busy, **settings)
    return define(locked(function), **options)


def deliver(task, task_id, /, **request):
    """Calls the task as a worker does. Returns `Ignore` if that is raised."""
    celery._state._task_stack.push(task)
    task.push_request(**{**request, "id": task_id, "called_directly": False, "args": (), "kwargs": {}})
    try:
        return task() if isinstance(task, MutexTask) else task.run()
    except Ignore:
        return Ignore
    finally:
        task.pop_request()
        celery._state._task_stack.pop()


def body(*_):
    return "done"
