"""A URL's `expiry` replaces the 30 s of Celery and APScheduler, but no value in code."""

import pytest

from support.waiting import eventually

pytestmark = pytest.mark.parametrize(("settings", "lease"), [({}, 600), ({"expiry": 30}, 30)])


def test_celery_task(server, conn, key, settings, lease):
    celery = pytest.importorskip("celery")
    from redismutex.celery import MutexTask

    app = celery.Celery(set_as_current=False)
    options = {"mutex_conn": f"{server.url}&expiry=600", "mutex_key": key, "mutex_settings": settings}

    @app.task(base=MutexTask, shared=False, **options)
    def task():
        return conn.ttl(key)

    assert lease / 10 < task() <= lease


def test_scheduler(server, conn, key, settings, lease):
    scheduler = pytest.importorskip("apscheduler.schedulers.background").BackgroundScheduler()
    from redismutex.apscheduler import start_in_one_process

    start_in_one_process(scheduler, f"{server.url}&expiry=600", key, **settings)
    try:
        eventually(lambda: conn.exists(key))
        assert lease / 10 < conn.ttl(key) <= lease
    finally:
        scheduler.shutdown()
