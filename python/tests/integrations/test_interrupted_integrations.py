"""An exception between an acquisition and its `with` block does not leave the lock to the collector."""

import celery
import pytest

from redismutex import decorators, with_redismutex
from redismutex.celery import MutexTask, _TaskDelivery
from support.waiting import PATIENT, done, eventually, eventually_async


def job():
    pass


async def async_job():
    pass


@pytest.mark.parametrize("function", [job, async_job])
async def test_interrupted_decorator_releases(server, conn, key, monkeypatch, function):
    kept = []

    class Interrupting(type):
        def __instancecheck__(cls, guard):
            kept.append(guard)
            raise TimeoutError

    # The decorator's last step before its block asks whether the guard is a `Done`.
    monkeypatch.setattr(decorators, "Done", Interrupting("Done", (), {}))
    with pytest.raises(TimeoutError):
        await done(with_redismutex(server.url, key, **PATIENT)(function)())
    assert kept[0]._guard_inner.is_done
    await eventually_async(lambda: not conn.exists(key))


def test_interrupted_task_releases(server, conn, key, monkeypatch):
    kept = []
    acquire = _TaskDelivery.acquire

    def interrupt(delivery):
        kept.append(acquire(delivery))
        raise TimeoutError

    monkeypatch.setattr(_TaskDelivery, "acquire", interrupt)
    app = celery.Celery(set_as_current=False)
    with pytest.raises(TimeoutError):
        app.task(job, base=MutexTask, mutex_conn=server.url, mutex_key=key, shared=False)()
    assert kept[0]._guard_inner.is_done
    eventually(lambda: not conn.exists(key))
