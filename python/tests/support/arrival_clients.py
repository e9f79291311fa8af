"""The Python processes of `servers/test_arrivals.py`: `python -m support.arrival_clients ROLE`.

The first line of the input lists the cells, and each further line names a method to call. Each line
is answered with `done`. A rival reports to the log of its cell, as the command line does.
"""

from __future__ import annotations

import asyncio
import gc
import json
import logging
import re
import sys
import threading
import time
from collections.abc import Coroutine
from concurrent.futures import Future
from pathlib import Path
from typing import Any, Callable, NamedTuple, Optional

import redis
import redis.asyncio

import redismutex
from redismutex import Guard, Lock, RedisMutex, aio, with_redismutex
from support.waiting import LONG_LEASE, PATIENCE, eventually

GRANTED = "GRANTED"
#: How every interface reports a pause.
PAUSE = re.compile("pause")
#: How every interface reports a server that is down or loading.
FAULT = re.compile("refused|loading", re.IGNORECASE)

# The rival knew the server, and was idle during the event.
KNEW = "knew it"
# The rival has met the outage, or the load, and keeps asking for the lock.
WAITS_DOWN = "found it down"
WAITS_LOADING = "found it loading"
# One call has failed, and the rival makes the next one when the server is back.
RETRIES_DOWN = "found it down, and retries"
RETRIES_LOADING = "found it loading, and retries"
NEW = "is new"
# The rival's process knew the server, but has dropped every object that did.
FORGOT = "has forgotten it"

# No rival gives up while its test runs.
LONG_WAIT = 4 * PATIENCE
SHORT_WAIT = 0.5


class Cell(NamedTuple):
    """One rival and one holder, which have a database to themselves."""

    interface: str
    arrival: str
    url: str
    longest_lease: Optional[int]
    after_restart: Optional[str]
    key: str
    log: str

    @property
    def settings(self) -> dict[str, Any]:
        return {"expiry": LONG_LEASE, "renew": True, **self.failover}

    @property
    def failover(self) -> dict[str, Any]:
        settings = {"longest_lease": self.longest_lease, "after_restart": self.after_restart}
        return {name: value for name, value in settings.items() if value is not None}

    @property
    def url_with_settings(self) -> str:
        return "&".join([self.url, *(f"{name}={value}" for name, value in self.failover.items())])

    @property
    def retries(self) -> bool:
        return self.arrival in (RETRIES_DOWN, RETRIES_LOADING)

    def report(self, line: str) -> None:
        with Path(self.log).open("a") as log:
            print(line, file=log)

    def read_log(self) -> str:
        return Path(self.log).read_text()


#: Acquires and releases a key, given the seconds to wait. It raises if it does not get the lock.
Attempt = Callable[[str, float], object]

_loop = asyncio.new_event_loop()


def _in_loop(coroutine: Coroutine[Any, Any, object]) -> object:
    return asyncio.run_coroutine_threadsafe(coroutine, _loop).result()


async def _enter(acquisition: Any) -> None:
    async with acquisition:
        pass


def _mutex(cell: Cell, conn: Any) -> Attempt:
    mutex = RedisMutex(conn, **cell.settings)
    return lambda key, wait: mutex.acquire(key, block_time=wait).release()


def _mutex_per_call(cell: Cell) -> Attempt:
    client = redis.from_url(cell.url)
    return lambda key, wait: _mutex(cell, client)(key, wait)


def _reassigned_mutex(cell: Cell) -> Attempt:
    """As in a program that replaces its client after an error."""
    mutex = RedisMutex(cell.url, **cell.settings)

    def attempt(key: str, wait: float) -> None:
        mutex.redis = redis.from_url(cell.url)
        gc.collect()
        mutex.acquire(key, block_time=wait).release()

    return attempt


def _aio_mutex(cell: Cell) -> Attempt:
    mutex = aio.RedisMutex(cell.url, **cell.settings)
    return lambda key, wait: _in_loop(_enter(mutex.acquire(key, block_time=wait)))


def _lock(make: Callable[..., Any], conn: Any, **settings: Any) -> Attempt:
    """Makes a lock for each call, as the users of redis-py do."""

    def attempt(key: str, wait: float) -> None:
        lock = make(conn, key, timeout=LONG_LEASE, blocking_timeout=wait, **settings)
        assert isinstance(lock, (Lock, aio.Lock))
        if isinstance(lock, aio.Lock):
            _in_loop(_enter(lock))
        else:
            with lock:
                pass

    return attempt


def _decorated(cell: Cell, decorator: Callable[..., Any], *args: Any, **settings: Any) -> Attempt:
    """A decorator has one `block_time` for all calls."""
    block_time = SHORT_WAIT if cell.retries or cell.after_restart else LONG_WAIT
    decorate = decorator(*args, lambda key: key, block_time=block_time, **cell.settings, **settings)
    function = decorate(lambda key: None)
    return lambda key, _: function(key)


def _celery_task(cell: Cell) -> Attempt:
    import celery

    from redismutex.celery import MutexTask

    app = celery.Celery(cell.key, broker="memory://", set_as_current=False)

    @app.task(base=MutexTask, shared=False, lazy=False, mutex_conn=cell.url, mutex_key=lambda key: key)
    def task(key: str) -> None:
        pass

    def attempt(key: str, wait: float) -> None:
        task.mutex_settings = {**cell.settings, "blocking": True, "block_time": wait}
        task(key)

    return attempt


def _cache_lock(cell: Cell) -> Attempt:
    from redismutex.django import cache_lock

    return lambda key, wait: cache_lock(key, using=cell.key, block_time=wait, **cell.settings).release()


def _acache_lock(cell: Cell) -> Attempt:
    from redismutex.django import acache_lock

    return lambda key, wait: _in_loop(_enter(acache_lock(key, using=cell.key, block_time=wait, **cell.settings)))


def _with_cache_lock(cell: Cell) -> Attempt:
    from redismutex.django import with_cache_lock

    return _decorated(cell, with_cache_lock, using=cell.key)


def _management_command(cell: Cell) -> Attempt:
    from django.core.management import call_command

    options = {"using": cell.key, "expiry": LONG_LEASE}
    return lambda key, wait: call_command("with_redismutex", key, "version", wait=wait, **options)


INTERFACES: dict[str, Callable[[Cell], Attempt]] = {
    "RedisMutex(url)": lambda cell: _mutex(cell, cell.url),
    "RedisMutex(client) for each call": _mutex_per_call,
    "RedisMutex.redis = client": _reassigned_mutex,
    "aio.RedisMutex": _aio_mutex,
    "Lock(url)": lambda cell: _lock(Lock, cell.url, **cell.failover),
    "aio.Lock(url)": lambda cell: _lock(aio.Lock, cell.url, **cell.failover),
    "patch_redis_py": lambda cell: _lock(redis.Redis.lock, redis.from_url(cell.url)),
    "patch_redis_py, asyncio": lambda cell: _lock(redis.asyncio.Redis.lock, redis.asyncio.from_url(cell.url)),
    "with_redismutex": lambda cell: _decorated(cell, with_redismutex, cell.url),
    "MutexTask": _celery_task,
    "cache_lock": _cache_lock,
    "acache_lock": _acache_lock,
    "with_cache_lock": _with_cache_lock,
    "manage.py with_redismutex": _management_command,
}


def _set_up_django(cells: list[Cell]) -> None:
    """Gives each cell a cache, which leaves keys as they are."""
    import django
    from django.conf import settings

    caches: dict[str, dict[str, Any]] = {"default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"}}
    for cell in cells:
        caches[cell.key] = {
            "BACKEND": "django.core.cache.backends.redis.RedisCache",
            "LOCATION": cell.url,
            "KEY_FUNCTION": lambda key, prefix, version: key,
        }
        if cell.interface == "manage.py with_redismutex":
            # The command has no option for `longest_lease`.
            caches[cell.key]["LOCK_SERVER"] = cell.url_with_settings
    settings.configure(CACHES=caches, INSTALLED_APPS=["redismutex.django"])
    django.setup()


class Rival:
    """Makes each call in a thread of its own, as some web servers do. Django's cache then has a new
    pool each time."""

    def __init__(self, cell: Cell) -> None:
        self.cell = cell
        self._attempt = INTERFACES[cell.interface](cell)

    def call(self, key: str, wait: float) -> Future[object]:
        outcome: Future[object] = Future()

        def run() -> None:
            try:
                outcome.set_result(self._attempt(key, wait))
            except Exception as error:
                # The error's frames would keep a mutex alive that the interface has dropped.
                outcome.set_exception(RuntimeError(f"{type(error).__name__}: {error}"))

        threading.Thread(target=run, daemon=True).start()
        return outcome

    def compete(self) -> None:
        """Asks for the holder's lock from now on."""
        threading.Thread(target=self._compete, daemon=True).start()

    def _compete(self) -> None:
        while (error := self.call(self.cell.key, LONG_WAIT).exception()) is not None:
            self.cell.report(str(error))
            time.sleep(SHORT_WAIT)
        self.cell.report(GRANTED)

    def has_met_fault(self) -> bool:
        """A `Lock` and a `MutexTask` do not wait in an outage, so their faults are in the log."""
        # The process knows the faults of all its waits, so this mutex never connects.
        trouble = RedisMutex(self.cell.url).wait_trouble(self.cell.key)
        return bool(FAULT.search(f"{trouble} {self.cell.read_log()}"))


class Rivals:
    def __init__(self, cells: list[Cell]) -> None:
        _set_up_django(cells)
        redismutex.patch_redis_py(**cells[0].failover)
        # Some rivals collect garbage in each attempt. No client exists yet, so this hides none.
        gc.freeze()
        threading.Thread(target=_loop.run_forever, daemon=True).start()
        self._rivals = [Rival(cell) for cell in cells]

    def _with(self, *arrivals: str) -> list[Rival]:
        return [rival for rival in self._rivals if rival.cell.arrival in arrivals]

    def meet_server(self) -> None:
        for call in [rival.call("earlier", PATIENCE) for rival in self._with(KNEW)]:
            call.result()
        for rival in self._with(FORGOT):
            _mutex(rival.cell, rival.cell.url)("earlier", PATIENCE)

    def meet_outage(self) -> None:
        self._meet_fault(WAITS_DOWN, RETRIES_DOWN)

    def meet_load(self) -> None:
        self._meet_fault(WAITS_LOADING, RETRIES_LOADING)

    def _meet_fault(self, waits: str, retries: str) -> None:
        for rival in self._with(waits):
            rival.compete()
        for rival, call in [(rival, rival.call(rival.cell.key, SHORT_WAIT)) for rival in self._with(retries)]:
            error = str(call.exception())
            assert FAULT.search(error), (rival.cell, error)
        for rival in self._with(waits):
            eventually(rival.has_met_fault)

    def meet_young_server(self) -> None:
        for rival, call in [(rival, rival.call(rival.cell.key, SHORT_WAIT)) for rival in self._rivals]:
            rival.cell.report(str(call.exception() or GRANTED))

    def collect_garbage(self) -> None:
        """Ends the connections that only a cycle keeps, as time would."""
        gc.collect()

    def compete(self) -> None:
        for rival in self._with(KNEW, RETRIES_DOWN, RETRIES_LOADING, NEW, FORGOT):
            rival.compete()


class Holders:
    def __init__(self, cells: list[Cell]) -> None:
        self._mutexes = {cell: RedisMutex(cell.url, **cell.settings) for cell in cells}
        self._guards: list[Guard] = []

    def acquire(self) -> None:
        self._guards = [mutex.acquire(cell.key, block_time=PATIENCE) for cell, mutex in self._mutexes.items()]

    def release(self) -> None:
        """Raises if a lock was lost."""
        for guard in self._guards:
            guard.release()


def main() -> None:
    # Only the answers go to the pipe, because a management command prints too.
    answers, sys.stdout = sys.stdout, sys.stderr
    logging.disable(logging.WARNING)
    cells = [Cell(*fields) for fields in json.loads(input())]
    clients = Rivals(cells) if sys.argv[1] == "rivals" else Holders(cells)
    for line in sys.stdin:
        getattr(clients, line.strip())()
        print("done", file=answers, flush=True)


if __name__ == "__main__":
    main()
