"""What callers see of a failover pause: the error, the log, Celery and the web recipes."""

from __future__ import annotations

import asyncio
import logging
import pickle
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import redis

from redismutex import Lock, MutexPausedError, RedisMutex, aio, with_redismutex
from support.documents import example
from support.locks import pause
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, eventually


def pause_warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [
        one.getMessage() for one in caplog.records if one.levelno == logging.WARNING and "paused for" in one.message
    ]


async def test_error_has_the_time_left_and_the_log_one_warning(own_server: Any, caplog: Any) -> None:
    server = own_server()
    mutex = pause(server)
    with pytest.raises(MutexPausedError) as blocking:
        mutex.try_acquire("a")
    with pytest.raises(MutexPausedError) as awaited:
        await aio.RedisMutex(server.url).try_acquire("a")
    for error in (blocking.value, awaited.value, pickle.loads(pickle.dumps(blocking.value))):
        assert isinstance(error, MutexPausedError) and isinstance(error, redis.ConnectionError)
        assert 30 < error.retry_after <= 60 and error.key == "a"
    assert pickle.loads(pickle.dumps(MutexPausedError("text", "a", 2.5))).retry_after == 2.5
    (warning,) = pause_warnings(caplog)
    assert f":{server.port}" in warning and "after a restart" in warning and "redismutex pause" in warning


async def test_asyncio_warns_while_it_waits(own_server: Any, caplog: Any) -> None:
    server = own_server()
    mutex = aio.RedisMutex(server.url, **PATIENT)
    await (await mutex.acquire("warm")).release()
    server.kill()
    server.start()
    waiter = asyncio.ensure_future(mutex.acquire("a"))
    while not pause_warnings(caplog):
        assert not waiter.done()
        await asyncio.sleep(0.02)
    waiter.cancel()


@pytest.mark.parametrize("thread", ["main", "other"])
@pytest.mark.parametrize("call", ["acquire", "acquire_all", "Lock"])
def test_blocking_call_warns_while_it_waits(own_server: Any, call: str, thread: str) -> None:
    class Warned(Exception):
        pass

    class EndsTheWait(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            if "paused for" in record.getMessage():
                raise Warned

    server = own_server()
    mutex = RedisMutex(server.url, **PATIENT)
    lock = Lock(server.url, "a", LONG_LEASE, blocking_timeout=PATIENCE)
    wait = {"acquire": lambda: mutex.acquire("a"), "acquire_all": lambda: mutex.acquire_all(["a", "b"])}
    with lock if call == "Lock" else mutex.acquire("a"):
        pass
    server.kill()
    server.start()
    waits = wait.get(call, lock.acquire)
    handler = EndsTheWait()
    logging.getLogger("redismutex").addHandler(handler)
    began = time.monotonic()
    try:
        with pytest.raises(Warned), ThreadPoolExecutor(1) as pool:
            waits() if thread == "main" else pool.submit(waits).result()
    finally:
        logging.getLogger("redismutex").removeHandler(handler)
    assert time.monotonic() - began < PATIENCE / 2


def test_eager_celery_task_retries_when_the_pause_ends(own_server: Any) -> None:
    import celery
    from celery.signals import task_retry

    from redismutex.celery import MutexTask

    server = own_server()
    pause(server)
    app = celery.Celery("jobs", broker="memory://")

    @app.task(base=MutexTask, mutex_conn=server.url, mutex_on_busy="retry", max_retries=1)
    def task() -> None: ...

    @app.task(bind=True, max_retries=1)
    @with_redismutex(server.url, "a", blocking=False, on_busy="retry", expiry=LONG_LEASE)
    def decorated(self: Any) -> None: ...

    delays = []

    def record(reason: Any, **_: Any) -> None:
        delays.append(reason.when)

    task_retry.connect(record)
    task.apply()
    decorated.apply()
    assert len(delays) == 2 and all(30 < delay <= 60 for delay in delays)


def recipe(framework: str) -> str:
    return example("integrations/web.md", framework)


DJANGO_SITE = """
import sys, django, redismutex
from django.conf import settings
from django.test import Client
from django.urls import path

settings.configure(ROOT_URLCONF="__main__", ALLOWED_HOSTS=["*"], MIDDLEWARE=["__main__.LockUnavailableMiddleware"])
django.setup()
urlpatterns = [path("", lambda request: redismutex.RedisMutex(sys.argv[1]).try_acquire("a"))]
response = Client().get("/")
print(response.status_code, response["Retry-After"])
"""


@pytest.mark.usefixtures("no_dropped_guard")
def test_django_recipe_answers_503(own_server: Any) -> None:
    """In a process of its own, because Django's settings are global."""
    server = own_server()
    pause(server)
    command = [sys.executable, "-c", recipe("Django") + DJANGO_SITE, server.url]
    status, seconds = map(int, subprocess.check_output(command, timeout=PATIENCE).split())
    assert status == 503 and 1 < seconds <= 60


def fastapi_post(names: dict[str, Any]) -> Any:
    import httpx

    async def post() -> Any:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(names["app"]), base_url="http://app") as client:
            return await client.post("/users/7/export")

    return asyncio.run(post())


def flask_post(names: dict[str, Any]) -> Any:
    return names["app"].test_client().post("/users/7/export")


@pytest.mark.parametrize(("framework", "post"), [("FastAPI", fastapi_post), ("Flask", flask_post)])
@pytest.mark.usefixtures("no_dropped_guard")
def test_web_recipe_answers_503(own_server: Any, framework: str, post: Any) -> None:
    server = own_server()
    text = recipe(framework)

    def request() -> Any:
        names = {"__name__": "example"}
        exec(text.replace("localhost:6379", f"127.0.0.1:{server.port}"), names)
        return post(names)

    assert request().status_code == 200
    pause(server)
    eventually(lambda: int(request().headers["Retry-After"]) > 30)
    assert request().status_code == 503
    server.kill()
    response = request()
    assert (response.status_code, response.headers["Retry-After"]) == (503, "1")
