"""Wraps each method of a lock in each way, crashes the server, and prints the outcomes as JSON.

Each cell has its own copy of the library's `lock` module, so that one crash serves them all.
"""

import asyncio
import contextlib
import functools
import importlib
import inspect
import json
import logging
import time
import redis  # noqa: F401 (loaded before redismutex)
import redismutex
import wrapt
from redismutex import _log
from support.servers import Server

from __main__ import LONG_LEASE, PATIENCE


LIBRARIES = "redis", "redis.asyncio", "valkey", "valkey.asyncio"
logged = []
handler = logging.Handler()
handler.emit = lambda record: logged.append(record.getMessage())
logging.getLogger("redismutex").addHandler(handler)


def wrapper_of(inner, calls):
    @functools.wraps(inner)
    def wrapper(self, *args, **kwargs):
        calls.append(inner)
        return inner(self, *args, **kwargs)

    return wrapper


def before(kind, name, calls):
    setattr(kind, name, wrapper_of(getattr(kind, name), calls))
    redismutex.patch_redis_py()
    return kind


def after(kind, name, calls):
    redismutex.patch_redis_py()
    setattr(kind, name, wrapper_of(getattr(kind, name), calls))
    return kind


def saved_before(kind, name, calls):
    wrapper = wrapper_of(getattr(kind, name), calls)
    redismutex.patch_redis_py()
    setattr(kind, name, wrapper)
    return kind


def subclass_before(kind, name, calls):
    derived = type("Own", (kind,), {name: wrapper_of(getattr(kind, name), calls)})
    redismutex.patch_redis_py()
    return derived


def wrapt_before(kind, name, calls):
    def wrapper(inner, instance, args, kwargs):
        calls.append(inner)
        return inner(*args, **kwargs)

    wrapt.wrap_function_wrapper(kind, name, wrapper)
    redismutex.patch_redis_py()
    return kind


async def done(outcome):
    return await outcome if inspect.isawaitable(outcome) else outcome


async def main(server):
    cells, clients = {}, []
    async with contextlib.AsyncExitStack() as stack:
        for library in LIBRARIES:
            is_async = library.endswith("asyncio")
            client = importlib.import_module(library).from_url(server.url)
            clients.append(client)
            module = importlib.import_module(library + ".lock")
            methods = [name for name, member in vars(module.Lock).items() if inspect.isfunction(member)]
            for name in methods:
                for way in before, after, saved_before, subclass_before, wrapt_before:
                    if name == "__init__" and way in (saved_before, subclass_before):
                        # Such a constructor never reaches the patch, so its lock is redis-py's.
                        continue
                    key, calls = f"{library} {name} {way.__name__}", []
                    _log.state = _log.LogState()
                    logged.clear()
                    lock = way(importlib.reload(module).Lock, name, calls)(client, key, 10 * LONG_LEASE)
                    await done(lock.__aenter__() if is_async else lock.__enter__())
                    assert await done(lock.locked()) and await done(lock.owned()), key
                    assert await done(lock.extend(1)) and await done(lock.reacquire()), key
                    cells[key] = lock, is_async, calls, list(logged)
        server.kill()
        server.start()
        conn = stack.enter_context(server.client())
        for client in clients:
            await done(client.connection_pool.disconnect())
        silent = [key for key, (*_, log) in cells.items() if not log]
        deadline = time.monotonic() + PATIENCE
        while conn.exists(*silent) < len(silent) and time.monotonic() < deadline:
            await asyncio.sleep(0.1)
        outcomes = {}
        for key, (lock, is_async, calls, log) in cells.items():
            outcomes[key] = {"is_restored": bool(conn.exists(key)), "log": log}
            try:
                await done((lock.__aexit__ if is_async else lock.__exit__)(None, None, None))
            except Exception as error:
                assert type(error).__name__ == "LockNotOwnedError", (key, error)  # noqa: PT017
                assert not outcomes[key]["is_restored"], key
            outcomes[key].update(has_run=bool(calls), is_left=bool(conn.exists(key)))
    for client in clients:
        await done(client.connection_pool.disconnect())
    print(json.dumps(outcomes))


server = Server()
try:
    asyncio.run(main(server))
finally:
    server.end()
