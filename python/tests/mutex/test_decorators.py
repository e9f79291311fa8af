"""The decorators: when they first use the connection, and how they refuse functions, such as
generators, whose work would run after the release."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import flask
import pytest
import redis
import redis.asyncio
import starlette.responses
from django.conf import settings
from django.http import FileResponse, HttpResponse, StreamingHttpResponse
from werkzeug.local import LocalProxy

from redismutex import RedisMutex, with_redismutex
from support.servers import Server
from support.waiting import PATIENCE, PATIENT

if not settings.configured:
    settings.configure(DEFAULT_CHARSET="utf-8")


# --- the connection


def test_connection_is_touched_at_the_first_call(server: Server, conn: redis.StrictRedis, key: str) -> None:
    app = flask.Flask("test")
    app.extensions["redis"] = conn

    @with_redismutex(LocalProxy(lambda: flask.current_app.extensions["redis"]), key, **PATIENT)
    def locked() -> int:
        return int(conn.exists(key))

    with pytest.raises(RuntimeError, match="application context"):
        locked()
    with app.app_context():
        assert locked() == 1


def test_connection_may_be_assigned_later(server: Server, conn: redis.StrictRedis, key: str) -> None:
    decorator = with_redismutex(None, key, **PATIENT)

    @decorator
    def locked() -> list[int]:
        return [server_db.exists(key) for server_db in (conn, other)]

    other = redis.StrictRedis(host="127.0.0.1", port=server.port, db=2)
    with pytest.raises(TypeError, match="client"):
        locked()
    decorator.conn = conn
    assert locked() == [1, 0]
    decorator.conn = other
    assert locked() == [0, 1]


async def test_connection_of_a_coroutine_may_be_assigned_later(server: Server, key: str) -> None:
    decorator = with_redismutex(None, key, **PATIENT)
    client = redis.asyncio.from_url(server.url)

    @decorator
    async def locked() -> int:
        return int(await client.exists(key))

    decorator.conn = client
    assert await locked() == 1
    await client.aclose()


def test_wrong_settings_are_refused_before_the_first_call() -> None:
    with pytest.raises(ValueError, match="delay"):
        with_redismutex(None, "key", block_time=1, delay=2)
    with pytest.raises(ValueError, match="transport"):
        with_redismutex(None, "key", transport="pigeon")


def test_first_calls_at_once_share_one_mutex(server: Server, conn: redis.StrictRedis, key: str) -> None:
    inside: list[int] = []

    @with_redismutex(conn, key, **PATIENT)
    def locked() -> None:
        inside.append(1)
        assert len(inside) == 1
        inside.pop()

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda _: locked(), range(32)))


# --- bodies that run after the release


def generator() -> Iterator[int]:
    yield 1


async def async_generator() -> AsyncIterator[int]:
    yield 1


def other(function: Any) -> Any:
    """A decorator of somebody else's."""

    @functools.wraps(function)
    def passed_on(*args: Any, **kwargs: Any) -> Any:
        return function(*args, **kwargs)

    return passed_on


class Generating:
    def __call__(self) -> Iterator[int]:
        yield 1


@pytest.mark.parametrize(
    "function",
    [
        generator,
        async_generator,
        contextlib.contextmanager(generator),
        contextlib.asynccontextmanager(async_generator),
        functools.partial(generator),
        Generating(),
        Generating().__call__,
    ],
    ids=lambda function: getattr(function, "__name__", type(function).__name__),
)
def test_generator_is_refused_when_decorated(conn: redis.StrictRedis, function: Any) -> None:
    with pytest.raises(TypeError, match="after the lock is released"):
        with_redismutex(conn, "key")(function)


def test_generator_that_is_consumed_inside_is_accepted(conn: redis.StrictRedis, key: str) -> None:
    @with_redismutex(conn, key, **PATIENT)
    @other
    def total() -> int:
        return sum(value for value in generator())

    assert total() == 1


async def nothing() -> None: ...


class Async:
    def __await__(self) -> Iterator[Any]:
        yield


@pytest.mark.parametrize(
    "made",
    [
        lambda: (number for number in (1, 2)),
        lambda: map(str, (1, 2)),
        lambda: filter(None, (1, 2)),
        other(generator),
        other(other(async_generator)),
        lambda: (number async for number in async_generator()),
        lambda: nothing(),
        lambda: Async(),
        lambda: contextlib.contextmanager(generator)(),
        lambda: contextlib.asynccontextmanager(async_generator)(),
        lambda: StreamingHttpResponse(iter(["a"])),
        lambda: FileResponse(generator()),
        lambda: flask.Response(generator()),
        lambda: starlette.responses.StreamingResponse(generator()),
        lambda: Future(),
    ],
)
def test_result_that_works_later_is_refused(conn: redis.StrictRedis, key: str, made: Any) -> None:
    with pytest.raises(TypeError, match="after the lock is released"):
        with_redismutex(conn, key)(made)()
    assert not conn.exists(key)


async def test_task_that_is_returned_is_refused(server: Server, conn: redis.StrictRedis, key: str) -> None:
    tasks: list[asyncio.Task[None]] = []

    def begins() -> asyncio.Task[None]:
        tasks.append(asyncio.get_running_loop().create_task(asyncio.sleep(60)))
        return tasks[-1]

    async def begins_too() -> asyncio.Task[None]:
        return begins()

    with pytest.raises(TypeError, match="after the lock is released"):
        with_redismutex(conn, key)(begins)()
    with pytest.raises(TypeError, match="after the lock is released"):
        await with_redismutex(server.url, key)(begins_too)()
    await asyncio.wait(tasks, timeout=PATIENCE)
    assert all(task.cancelled() for task in tasks)


def opened() -> Any:
    return Path(__file__).open("rb")


@pytest.mark.parametrize(
    "made",
    [
        lambda: HttpResponse("done"),
        lambda: flask.Response("done"),
        lambda: ["done"],
        lambda: range(3),
        lambda: iter([1]),
        opened,
        lambda: FileResponse(opened()),
        lambda: starlette.responses.FileResponse(__file__),
        lambda: starlette.responses.JSONResponse({}),
    ],
)
def test_result_that_is_complete_is_returned(conn: redis.StrictRedis, key: str, made: Any) -> None:
    result = with_redismutex(conn, key, **PATIENT)(made)()
    if hasattr(result, "close"):
        result.close()
    assert result is not None


def test_decorated_mutex_is_shared_with_blocks(server: Server, conn: redis.StrictRedis, key: str) -> None:
    @with_redismutex(conn, key, **PATIENT)
    def locked() -> Any:
        return RedisMutex(conn).try_acquire(key)

    assert locked() is None
