"""Each public signature that has `after_restart`, for `servers/test_always_pause.py`. They run in a
process of their own, because they configure Django and patch redis-py."""

from __future__ import annotations

import asyncio
import copy
import inspect
import pickle
import pkgutil
import threading
import uuid
from collections.abc import Callable, Iterator
from importlib import import_module
from typing import Any

import celery
import django
import django.conf
import redis
import redis.asyncio
import sqlalchemy
import sqlalchemy.orm
from apscheduler.schedulers.background import BackgroundScheduler

import redismutex
from redismutex import Lock, MutexPausedError, RedisMutex, aio, once, single_flight, with_redismutex
from redismutex.apscheduler import start_in_one_process
from redismutex.celery import MutexTask
from redismutex.django import acache_lock, cache_lock, cache_single_flight, with_cache_lock
from redismutex.sqlalchemy import transaction_lock
from support.waiting import LONG_LEASE, eventually

Settings = dict[str, Any]
#: Takes a free lock, given a URL, the key and the settings. It raises if the server is paused.
Call = Callable[[str, str, Settings], object]


def public_signatures() -> Iterator[object]:
    """The functions, classes and methods with `after_restart` or `**settings`."""
    names = [found.name for found in pkgutil.iter_modules(redismutex.__path__, "redismutex.")]
    for module in [redismutex, *(import_module(name) for name in names if "._" not in name)]:
        for member in (getattr(module, name) for name in getattr(module, "__all__", ())):
            methods = inspect.getmembers(member, inspect.isroutine) if inspect.isclass(member) else []
            for one in [member, *(method for name, method in methods if name[0] != "_")]:
                if {"after_restart", "settings"} & _parameters(one):
                    yield one


def _parameters(function: Any) -> set[str]:
    try:
        return set(inspect.signature(function).parameters)
    except (TypeError, ValueError):
        return set()


def _try(mutex: RedisMutex, key: str) -> None:
    mutex.acquire(key, block_time=0).release()


def _enter(make: Callable[[], Any]) -> None:
    async def enter() -> None:
        async with make():
            pass

    asyncio.run(enter())


def _take(lock: Any) -> None:
    assert lock.acquire(blocking=False)


def _lock(url: str, key: str, settings: Settings) -> Lock:
    return Lock(url, key, LONG_LEASE, **settings)


def _patched(url: str, key: str, settings: Settings) -> None:
    redismutex.patch_redis_py(**settings)
    _take(redis.from_url(url).lock(key, LONG_LEASE))


def _patched_asyncio(url: str, key: str, settings: Settings) -> None:
    redismutex.patch_redis_py(**settings)
    _enter(lambda: redis.asyncio.from_url(url).lock(key, LONG_LEASE, blocking=False))


def _task(url: str, key: str, settings: Settings) -> None:
    app = celery.Celery(key, broker="memory://", set_as_current=False)
    options = {"mutex_conn": url, "mutex_key": key, "mutex_settings": settings}
    app.task(base=MutexTask, shared=False, lazy=False, **options)(_work)()


def _transaction(url: str, key: str, settings: Settings) -> None:
    with sqlalchemy.orm.Session(sqlalchemy.create_engine("sqlite://")) as session, session.begin():
        transaction_lock(session, RedisMutex(url, **settings), key, block_time=0)


def _scheduler(url: str, key: str, settings: Settings) -> None:
    has_run = threading.Event()
    scheduler = BackgroundScheduler()
    scheduler.add_job(has_run.set, "interval", seconds=0.1)
    start_in_one_process(scheduler, url, key, **settings)
    watcher = RedisMutex(url)
    try:
        eventually(lambda: has_run.is_set() or "paused" in str(watcher.wait_trouble(key)))
    finally:
        scheduler.shutdown()
    if not has_run.is_set():
        raise MutexPausedError("the scheduler waits", key, 0.0)


def _work() -> int:
    return 1


_clients: dict[str, redis.Redis] = {}


def _client(url: str) -> redis.Redis:
    """Always the same, so that the calls with different settings meet in the caches of its pool."""
    return _clients.setdefault(url, redis.from_url(url))


def _copied(value: Any) -> Any:
    return copy.deepcopy(pickle.loads(pickle.dumps(copy.copy(value))))


BY_SIGNATURE: dict[object, Call] = {
    RedisMutex: lambda url, key, given: _try(RedisMutex(url, **given), key),
    RedisMutex.local: lambda url, key, given: _try(RedisMutex.local(**given), key),
    aio.RedisMutex: lambda url, key, given: _enter(lambda: aio.RedisMutex(url, **given).acquire(key, block_time=0)),
    Lock: lambda url, key, given: _take(_lock(url, key, given)),
    aio.Lock: lambda url, key, given: _enter(lambda: aio.Lock(url, key, blocking=False, **given)),
    redismutex.patch_redis_py: _patched,
    with_redismutex: lambda url, key, given: with_redismutex(url, key, block_time=0, **given)(_work)(),
    once: lambda url, key, given: once(url, key, every=3600, block_time=0, **given)(_work)(),
    single_flight: lambda url, key, given: single_flight(url, key, ttl=60, block_time=0, **given)(_work)(),
    cache_lock: lambda url, key, given: cache_lock(key, block_time=0, **given).release(),
    acache_lock: lambda url, key, given: _enter(lambda: acache_lock(key, block_time=0, **given)),
    with_cache_lock: lambda url, key, given: with_cache_lock(key, block_time=0, **given)(_work)(),
    cache_single_flight: lambda url, key, given: cache_single_flight(key, ttl=60, block_time=0, **given)(_work)(),
    start_in_one_process: _scheduler,
}
OTHERS: dict[object, Call] = {
    "a client": lambda url, key, given: _try(RedisMutex(_client(url), **given), key),
    "a Lock of a client": lambda url, key, given: _take(_lock(_client(url), key, given)),
    "a copied mutex": lambda url, key, given: _try(_copied(RedisMutex(url, **given)), key),
    "a copied Lock": lambda url, key, given: _take(_copied(_lock(url, key, given))),
    "the patch in asyncio": _patched_asyncio,
    "Celery": _task,
    "SQLAlchemy": _transaction,
}


def _is_paused(call: Call, url: str, after_restart: str) -> bool:
    try:
        call(url, str(uuid.uuid4()), {"longest_lease": 600, "after_restart": after_restart})
    except MutexPausedError:
        return True
    return False


def main(url: str) -> None:
    """`url` is that of a server that has just started."""
    cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url}
    django.conf.settings.configure(CACHES={"default": cache})
    django.setup()
    assert set(public_signatures()) == set(BY_SIGNATURE)
    for name, call in {**BY_SIGNATURE, **OTHERS}.items():
        # Each value comes after the other, so that no cache may confuse them.
        pauses = [_is_paused(call, url, value) for value in ("pause", "always_pause", "pause")]
        assert pauses == [False, True, False], (name, pauses)
