"""Crosses the interfaces with the ways to reach a set-up, and runs the cells side by side."""

import asyncio
import contextlib
import traceback
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
import redis.asyncio

import redismutex
from contract.interfaces import COMMANDS, PYTHON, Caller
from redismutex import aio
from support.waiting import done, end_other_tasks, finish

#: With TLS, only the default transport first finds out whether the native one accepts the server.
TRANSPORTS = {"client": "native", "client with defaults": "auto", "client transport": "client"}


@contextlib.asynccontextmanager
async def reach(setup, way, api):
    if way == "url":
        yield Caller(api, setup.urls[0] if api and len(setup.urls) == 1 else setup.urls, {})
        return
    client = setup.client(redis.asyncio if api is aio else redis)
    try:
        yield Caller(api, client, {"transport": TRANSPORTS[way]})
    finally:
        if api is aio:
            await end_other_tasks()
        manager = getattr(getattr(client, "connection_pool", None), "sentinel_manager", None)
        for one in client if isinstance(client, list) else [client, *getattr(manager, "sentinels", [])]:
            await done(one.aclose() if api is aio else one.close())


def interfaces(ways):
    for way in ways:
        for api, face in (redismutex, "threads"), (aio, "asyncio"):
            yield from ((f"{name}, {face}, {way}", one, way, api) for name, one in PYTHON.items())
    yield from ((f"redismutex {name}", one, "url", None) for name, one in COMMANDS.items())


def check_all(cells, threads):
    """Runs each `(name, api, coroutine)` on a thread, and names all that fail."""

    def run(cell):
        name, api, coroutine = cell
        try:
            (asyncio.run if api is aio else finish)(coroutine)
        except (Exception, pytest.fail.Exception) as error:
            print(name, traceback.format_exc())
            return f"{name}: {error!r}"

    with ThreadPoolExecutor(threads) as pool:
        wrong = [*filter(None, pool.map(run, cells))]
    print(f"{len(wrong)} of {len(cells)} cells are wrong")
    assert not wrong, "\n".join(wrong)
