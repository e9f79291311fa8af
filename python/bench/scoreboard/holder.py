"""A program that takes one lock by one library, as that library's documentation says.

    holder.py LIBRARY URL[,URL...] KEY LEASE WAIT TASK

LEASE and WAIT are seconds; `-`: not set, or wait for as long as it takes. TASK:

- `hold`: acquires, and releases when told to; `renew`: the same, with automatic renewal
- `raise`: raises an error in a `with` block; `lose`: the same, after the lock was lost
- `cancel`: cancels an acquisition of asyncio after 0.2 s
- `again`: acquires and releases, and when told to, does as `hold` with a new lock object
- `many`: prints the CPU time of making, acquiring and releasing a lock object

The program prints `ready`, waits for a line on stdin, and then prints the outcome of each step.
`bench/examples/hold_rslock.rs` does the same for the Rust library rslock.
"""

from __future__ import annotations

import asyncio
import functools
import os
import sys
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, NamedTuple, Optional
from urllib.parse import urlsplit

import redis
import redis.sentinel

Seconds = Optional[float]


class MissingFeature(Exception):
    """The library lacks the feature under test."""


class Lock(NamedTuple):
    """One library's lock, behind the interface that the tasks use for all libraries."""

    acquire: Callable[[], Any]
    release: Callable[[], Any]
    #: Returns the object that the library's documentation uses in a `with` statement.
    block: Callable[[], AbstractContextManager[Any]]


def one(urls: list[str]) -> Any:
    if len(urls) > 1:
        raise MissingFeature
    return client_of(urls[0])


@functools.cache
def client_of(url: str) -> Any:
    """The process's client. `sentinel://HOST:PORT` stands for the service `it`."""
    address = urlsplit(url)
    if address.scheme == "sentinel":
        return redis.sentinel.Sentinel([(address.hostname, address.port)]).master_for("it", db=1)
    return redis.StrictRedis.from_url(url)


def redis_py(urls: list[str], key: str, lease: Seconds, wait: Seconds, renew: bool) -> Lock:
    if renew:
        raise MissingFeature
    lock = one(urls).lock(key, timeout=lease, blocking_timeout=wait)
    return Lock(lock.acquire, lock.release, lambda: lock)


def python_redis_lock(urls: list[str], key: str, lease: Seconds, wait: Seconds, renew: bool) -> Lock:
    import redis_lock

    lock = redis_lock.Lock(one(urls), key, expire=lease and int(lease), auto_renewal=renew)
    # This library takes a timeout only in whole seconds, and refuses 0.
    how = {"blocking": False} if wait == 0 else {"timeout": wait and int(wait)}
    return Lock(lambda: lock.acquire(**how), lock.release, lambda: lock)


def pottery(urls: list[str], key: str, lease: Seconds, wait: Seconds, renew: bool) -> Lock:
    from pottery import Redlock

    if renew:
        raise MissingFeature
    settings = {} if lease is None else {"auto_release_time": lease}
    lock = Redlock(key=key, masters={client_of(url) for url in urls}, **settings)
    how = {"blocking": False} if wait == 0 else {"timeout": -1 if wait is None else wait}
    return Lock(lambda: lock.acquire(**how), lock.release, lambda: lock)


def redismutex_1(urls: list[str], key: str, lease: Seconds, wait: Seconds, renew: bool) -> Lock:
    from redismutex import RedisMutex
    from redismutex.errors import BlockTimeExceedError

    if renew:
        raise MissingFeature
    settings: dict[str, Any] = {} if lease is None else {"expiry": int(lease)}
    if wait == 0:
        settings["blocking"] = False
    elif lease is not None:
        # 1.0.0 refuses a `block_time` above the expiry.
        settings["block_time"] = min(wait or lease, lease)
    mutex = RedisMutex(one(urls), **settings)

    def acquire() -> bool:
        while True:
            try:
                mutex.acquire_lock(key)
                return True
            except BlockTimeExceedError:
                if wait is not None:
                    return False

    return Lock(acquire, mutex.release_lock, lambda: mutex.acquire_lock(key))


def redismutex_2(urls: list[str], key: str, lease: Seconds, wait: Seconds, renew: bool) -> Lock:
    from redismutex import RedisMutex

    settings: dict[str, Any] = {"block_time": wait, **({} if lease is None else {"expiry": lease})}
    # `RedisMutex` refuses a `block_time` above `expiry` unless `renew` is on, so long waits renew.
    waits_longer = wait is None or wait > (lease or 7)
    mutex = RedisMutex(urls if len(urls) > 1 else one(urls), renew=renew or waits_longer, **settings)
    guards: list[Any] = []
    return Lock(
        lambda: guards.append(mutex.acquire(key)) or True, lambda: guards[0].release(), lambda: mutex.acquire(key)
    )


def redismutex_lock(urls: list[str], key: str, lease: Seconds, wait: Seconds, renew: bool) -> Lock:
    import redismutex

    # A `Lock` without `timeout` is renewed.
    settings = {"expiry": lease} if renew else {"timeout": lease}
    lock = redismutex.Lock(urls if len(urls) > 1 else one(urls), key, blocking_timeout=wait, **settings)
    return Lock(lock.acquire, lock.release, lambda: lock)


LIBRARIES = {
    "redismutex.Lock": redismutex_lock,
    "redis": redis_py,
    "python-redis-lock": python_redis_lock,
    "pottery": pottery,
    "redismutex==1.0.0": redismutex_1,
    "redismutex": redismutex_2,
}


def acquire_async(library: str, url: str, key: str, lease: float) -> Any:
    if library == "redis":
        import redis.asyncio

        return redis.asyncio.Redis.from_url(url).lock(key, timeout=lease).acquire()
    if library == "pottery":
        import redis.asyncio
        from pottery import AIORedlock

        return AIORedlock(key=key, masters={redis.asyncio.Redis.from_url(url)}, auto_release_time=lease).acquire()
    if library == "redismutex":
        from redismutex import aio

        return aio.RedisMutex(url, expiry=lease).acquire(key)
    if library == "redismutex.Lock":
        from redismutex import aio

        return aio.Lock(url, key, timeout=lease).acquire()
    raise MissingFeature


async def cancelled(acquire: Any) -> str:
    task = asyncio.ensure_future(acquire)
    await asyncio.sleep(0.2)
    task.cancel()
    try:
        await task
    except asyncio.CancelledError:
        say("cancelled")
    else:
        say("got")
    # Keep the event loop running, because the library may clean up in the background.
    await asyncio.get_running_loop().run_in_executor(None, sys.stdin.readline)
    return "over"


def in_block(lock: Lock, loses: bool) -> str:
    try:
        with lock.block():
            if loses:
                say("got")
                sys.stdin.readline()
            raise KeyError("of the work")
    except KeyError:
        return "KeyError"
    except Exception as error:
        return type(error).__name__
    return "no error"


def hold(lock: Lock) -> str:
    say("got" if lock.acquire() else "busy")
    sys.stdin.readline()
    lock.release()
    return "released"


def cpu_time(new_lock: Callable[[], Lock]) -> str:
    def use() -> None:
        lock = new_lock()
        lock.acquire()
        lock.release()

    use()
    begun = time.process_time()
    for _ in range(100):
        use()
    return f"{(time.process_time() - begun) * 10:.1f} ms"


def say(what: str) -> None:
    print(what, flush=True)


def main() -> None:
    library, urls, key, lease, wait, task = sys.argv[1:]
    times = [None if text == "-" else float(text) for text in (lease, wait)]
    new_lock = functools.partial(LIBRARIES[library], urls.split(","), key, *times, task == "renew")
    lock = new_lock()
    attempt = acquire_async(library, urls, key, times[0] or 0) if task == "cancel" else None
    say("ready")
    sys.stdin.readline()
    if attempt is not None:
        say(asyncio.run(cancelled(attempt)))
    elif task in ("raise", "lose"):
        say(in_block(lock, task == "lose"))
    elif task == "many":
        say(cpu_time(new_lock))
    else:
        if task == "again":
            lock.acquire()
            lock.release()
            say("released")
            sys.stdin.readline()
            lock = new_lock()
        say(hold(lock))


if __name__ == "__main__":
    try:
        main()
    except MissingFeature:
        say("missing")
    except Exception as error:
        say(f"{type(error).__name__}: {error}".replace("\n", " "))
    # Exit at once, even if a library has left threads running.
    os._exit(0)
