"""A worker process of `cargo xtask bench` that takes locks with one Python library.

`worker.py LIBRARY [gevent]` reads commands from stdin and answers with lines of numbers. They are
documented in bench/benches/ratios/peers/worker.rs, which does the same for the Rust libraries.

Each workload is one coroutine for all libraries. With a blocking library it never suspends, so it
runs without an event loop, and each client is a thread, or with `gevent` a greenlet.
"""

from __future__ import annotations

import sys

if sys.argv[2:] == ["gevent"]:
    from gevent import monkey

    monkey.patch_all()

import asyncio
import enum
import functools
import os
import threading
import time
import uuid
from collections.abc import Callable, Coroutine
from typing import Any

import redis
import redis.asyncio
import redis_fifo_lock
import redis_lock

# This is our package or version 1.0.0, whichever is first on PYTHONPATH.
import redismutex

IS_OURS = hasattr(redismutex, "Lock")
#: The lease and the longest wait, in seconds. No workload reaches it.
EXPIRY = 60
#: The relay is plain TCP, which a user would tell the library.
BATCH = "?batch=true"
#: Some libraries block one connection for each waiter, for longer than redis-py allows by default.
POOL: dict[str, Any] = {"socket_timeout": None, "socket_connect_timeout": None, "max_connections": 200}
COMPARE_AND_DELETE = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"

DAY = 24 * 3600
#: No workload reaches this rate.
RATE: dict[str, Any] = {"limit": 20_000, "min_hold": 1}

Work = Coroutine[Any, Any, int]


class Feature(enum.Enum):
    """As in bench/benches/ratios/peers/calls.rs."""

    LOCK, SEMAPHORE, RATE, READ_WRITE, SEVERAL_KEYS, ONCE, SINGLE_FLIGHT, LEADER = range(8)


def settings_of(feature: Feature, writes: bool) -> dict[str, Any]:
    if feature is Feature.SEMAPHORE:
        return {"limit": 5}
    if feature is Feature.RATE:
        return RATE
    return {"shared": True} if feature is Feature.READ_WRITE and not writes else {}


def now() -> int:
    return time.clock_gettime_ns(time.CLOCK_MONOTONIC)


def finish(work: Coroutine[Any, Any, Any]) -> Any:
    """Runs a coroutine that never suspends."""
    try:
        work.send(None)
    except StopIteration as stop:
        return stop.value
    raise RuntimeError("a blocking library suspended")


async def do_nothing(guard: object) -> None:
    pass


def connect(url: str) -> Any:
    """The client of redis-py for one of our URLs."""
    url = url.partition("?")[0]  # redis-py rejects our settings.
    scheme, _, hosts, *path = url.split("/")
    if "+" not in scheme:
        return redis.StrictRedis.from_url(url, **POOL)
    addresses = [(host, int(port)) for host, port in (it.split(":") for it in hosts.split(","))]
    if "sentinel" in scheme:
        return redis.Sentinel(addresses).master_for(path[0])
    return redis.RedisCluster(*addresses[0])


class Library:
    """A blocking library, connected to one URL."""

    def __init__(self, url: str) -> None:
        self.client = connect(url)

    def lock(self, key: str) -> Any:
        """What the library's manual writes after `with`."""
        raise NotImplementedError

    async def turn(self, key: str) -> int:
        """Acquires and releases a lock, and returns the time at which it was held."""
        with self.lock(key):
            return now()

    async def acquire(self, key: str) -> Any:
        lock = self.lock(key)
        assert lock.acquire()
        return lock

    async def release(self, held: Any) -> None:
        held.release()

    async def call(self, feature: Feature, keys: list[str], settings: dict[str, Any]) -> None:
        """One call of a feature, with no work under it. The peers have only locks."""
        await self.turn(keys[0])

    async def hold_all(self, keys: list[str]) -> None:
        """Acquires all of `keys`, and then releases them."""
        for held in [await self.acquire(key) for key in keys]:
            await self.release(held)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 (the client has a thread of its own)

    async def together(self, clients: list[Work]) -> list[int]:
        results = [0] * len(clients)

        def run(number: int) -> None:
            results[number] = finish(clients[number])

        threads = [threading.Thread(target=run, args=(number,)) for number in range(len(clients))]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        return results


class AsyncLibrary(Library):
    """An asyncio library, whose clients are tasks."""

    def __init__(self, url: str) -> None:
        self.client = redis.asyncio.StrictRedis.from_url(url, **POOL)

    async def turn(self, key: str) -> int:
        async with self.lock(key):
            return now()

    async def acquire(self, key: str) -> Any:
        lock = self.lock(key)
        assert await lock.acquire()
        return lock

    async def release(self, held: Any) -> None:
        await held.release()

    async def hold_all(self, keys: list[str]) -> None:
        await self.each(self.release, await self.each(self.acquire, keys))

    async def each(self, call: Callable[[Any], Coroutine[Any, Any, Any]], items: list[Any]) -> list[Any]:
        return await asyncio.gather(*map(call, items))

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def together(self, clients: list[Work]) -> list[int]:
        return await asyncio.gather(*clients)


class AsyncPeer(AsyncLibrary):
    """A library that sends its commands through the pool of `redis.asyncio`."""

    async def each(self, call: Callable[[Any], Coroutine[Any, Any, Any]], items: list[Any]) -> list[Any]:
        # Each call in flight needs a connection, and a pool of redis-py has 100 by default.
        results = []
        for start in range(0, len(items), 100):
            results += await super().each(call, items[start : start + 100])
        return results


class Native(Library):
    settings: dict[str, Any] = {"transport": "native"}

    def __init__(self, url: str) -> None:
        super().__init__(url)
        server = self.client if self.settings["transport"] == "client" else url + BATCH
        self.mutex = redismutex.RedisMutex(server, expiry=EXPIRY, block_time=EXPIRY, **self.settings)
        self.rate = redismutex.RedisMutex(server, expiry=EXPIRY, block_time=EXPIRY, **RATE, **self.settings)

    def lock(self, key: str) -> Any:
        return self.mutex.acquire(key)

    async def acquire(self, key: str) -> Any:
        return self.mutex.acquire(key)

    async def hold_all(self, keys: list[str]) -> None:
        with self.mutex.acquire_all(keys):
            pass

    async def call(self, feature: Feature, keys: list[str], settings: dict[str, Any]) -> None:
        if feature is Feature.SEVERAL_KEYS:
            await self.hold_all(keys)
        elif feature is Feature.ONCE:
            if turn := self.mutex.once(keys[0], DAY):
                turn.finish()
        elif feature is Feature.SINGLE_FLIGHT:
            self.mutex.get_or_compute(keys[0], lambda: b"1", DAY)
        elif feature is Feature.LEADER:
            self.mutex.lead(keys[0], lambda _: None)
        else:
            with self.rate.acquire(keys[0]) if feature is Feature.RATE else self.mutex.acquire(keys[0], **settings):
                pass


class Client(Native):
    settings = {"transport": "client"}


class NotWaiting(Native):
    settings = {"transport": "native", "wait_for_release": False}


class Production(Library):
    """The mutex of docs/operations/production.md, whose settings are in the URL."""

    def __init__(self, url: str) -> None:
        self.mutex = redismutex.RedisMutex(url, renew=True, block_time=EXPIRY)

    def lock(self, key: str) -> Any:
        return self.mutex.acquire(key)


class AioMutex(AsyncLibrary):
    def __init__(self, url: str) -> None:
        from redismutex import aio

        self.mutex = aio.RedisMutex(url + BATCH, expiry=EXPIRY, block_time=EXPIRY)
        self.rate = aio.RedisMutex(url + BATCH, expiry=EXPIRY, block_time=EXPIRY, **RATE)

    def lock(self, key: str) -> Any:
        return self.mutex.acquire(key)

    async def acquire(self, key: str) -> Any:
        return await self.mutex.acquire(key)

    async def call(self, feature: Feature, keys: list[str], settings: dict[str, Any]) -> None:
        if feature is Feature.SEVERAL_KEYS:
            async with self.mutex.acquire_all(keys):
                pass
        elif feature is Feature.ONCE:
            if turn := await self.mutex.once(keys[0], DAY):
                await turn.finish()
        elif feature is Feature.SINGLE_FLIGHT:
            await self.mutex.get_or_compute(keys[0], lambda: b"1", DAY)
        elif feature is Feature.LEADER:
            await self.mutex.lead(keys[0], do_nothing)
        else:
            held = (
                self.rate.acquire(keys[0]) if feature is Feature.RATE else self.mutex.acquire(keys[0], **settings)
            )
            async with held:
                pass


class RedisPy(Library):
    def lock(self, key: str) -> Any:
        return self.client.lock(key, timeout=EXPIRY)


class Patched(RedisPy):
    def __init__(self, url: str) -> None:
        super().__init__(url)
        redismutex.patch_redis_py()
        assert isinstance(self.lock("probe"), redismutex.Lock)


class Lock(Library):
    timeout = EXPIRY

    def lock(self, key: str) -> Any:
        return self.client.lock(key, timeout=self.timeout, lock_class=redismutex.Lock)

    async def call(self, feature: Feature, keys: list[str], settings: dict[str, Any]) -> None:
        with redismutex.Lock(self.client, keys[0], timeout=EXPIRY, **settings):
            pass


class ShortLock(Lock):
    timeout = 5


class AioLock(AsyncLibrary):
    def __init__(self, url: str) -> None:
        from redismutex import aio

        super().__init__(url)
        self.lock_class = aio.Lock

    def lock(self, key: str) -> Any:
        return self.client.lock(key, timeout=EXPIRY, lock_class=self.lock_class)

    async def call(self, feature: Feature, keys: list[str], settings: dict[str, Any]) -> None:
        async with self.lock_class(self.client, keys[0], timeout=EXPIRY, **settings):
            pass


class RedisAsyncio(AsyncPeer):
    def lock(self, key: str) -> Any:
        return self.client.lock(key, timeout=EXPIRY)


class PythonRedisLock(Library):
    def lock(self, key: str) -> Any:
        return redis_lock.Lock(self.client, key, expire=EXPIRY)


@functools.lru_cache(maxsize=2000)
def reused(make: Callable[[str], Any], key: str, thread: int) -> Any:
    """The object of a peer whose manual keeps one. Each thread has its own for a key."""
    return make(key)


class RedisFifoLock(AsyncPeer):
    def make(self, key: str) -> Any:
        return redis_fifo_lock.FifoLock(self.client, key, lease_ms=EXPIRY * 1000)

    def lock(self, key: str) -> Any:
        return reused(self.make, key, threading.get_ident()).hold()

    async def acquire(self, key: str) -> Any:
        lock = reused(self.make, key, threading.get_ident())
        return lock, await lock.acquire()

    async def release(self, held: Any) -> None:
        lock, lease = held
        await lock.release(lease)


class Version1(Library):
    def make(self, key: str) -> Any:
        return redismutex.RedisMutex(self.client, expiry=EXPIRY, block_time=EXPIRY)

    def lock(self, key: str) -> Any:
        return reused(self.make, key, threading.get_ident()).acquire_lock(key)

    async def acquire(self, key: str) -> Any:
        return self.lock(key)

    async def release(self, held: Any) -> None:
        held.release_lock()


class NewMutex(Version1):
    def lock(self, key: str) -> Any:
        return self.make(key).acquire_lock(key)


class Floor(Library):
    """Plain commands, without a lock object."""

    async def turn(self, key: str) -> int:
        held = await self.acquire(key)
        acquired = now()
        await self.release(held)
        return acquired


class SetNx(Floor):
    """The floor for free locks."""

    def __init__(self, url: str) -> None:
        super().__init__(url)
        self.token = str(uuid.uuid4())
        self.digest = self.client.script_load(COMPARE_AND_DELETE)

    async def acquire(self, key: str) -> Any:
        assert self.client.set(key, self.token, nx=True, px=EXPIRY * 1000)
        return key

    async def release(self, held: Any) -> None:
        assert self.client.evalsha(self.digest, 1, held, self.token)

    async def hold_all(self, keys: list[str]) -> None:
        pipeline = self.client.pipeline(transaction=False)
        for key in keys:
            pipeline.set(key, self.token, nx=True, px=EXPIRY * 1000)
        assert all(pipeline.execute())
        self.client.delete(*keys)


class Blpop(Floor):
    """The floor for busy locks: the holder has the only element of a list."""

    async def acquire(self, key: str) -> Any:
        assert self.client.blpop([key], EXPIRY)
        return key

    async def release(self, held: Any) -> None:
        self.client.rpush(held, 1)


LIBRARIES: dict[str, type[Library]] = {
    "native": Native,
    "client": Client,
    "wait_for_release=False": NotWaiting,
    "production": Production,
    "aio.RedisMutex": AioMutex,
    "aio.Lock": AioLock,
    "Lock": Lock,
    "Lock, timeout=5": ShortLock,
    "patch_redis_py": Patched,
    "redis-py": RedisPy,
    "redis.asyncio": RedisAsyncio,
    "python-redis-lock": PythonRedisLock,
    "redis-fifo-lock": RedisFifoLock,
    "redismutex 1.0.0": Version1,
    "new mutex": NewMutex,
    "SET NX": SetNx,
    "BLPOP": Blpop,
}


async def pairs(library: Library, key: str, length: int) -> list[int]:
    await library.turn(key)
    started, count = now(), 0
    while count == 0 or now() - started < length:
        await library.turn(key)
        count += 1
    return [(now() - started) // count]


async def apart(library: Library, key: str, clients: int, length: int) -> list[int]:
    async def client(own_key: str) -> int:
        count = 0
        while count == 0 or now() - started < length:
            await library.turn(own_key)
            count += 1
        return count

    started = now()
    counts = await library.together([client(f"{key}:{number}") for number in range(clients)])
    return [(now() - started) // sum(counts)]


async def wait(library: Library, key: str, clients: int, spread: int) -> list[int]:
    async def client(number: int) -> int:
        if spread:
            await library.sleep(spread * number / clients / 1e9)
        return await library.turn(key)

    return await library.together([client(number) for number in range(clients)])


async def contend(library: Library, key: str, clients: int, start: int, end: int) -> list[int]:
    async def client() -> int:
        count = 0
        while now() < end:
            count += start <= await library.turn(key) < end
        return count

    return await library.together([client() for _ in range(clients)])


async def many(library: Library, key: str, count: int) -> list[int]:
    keys = [f"{key}:{number}" for number in range(count)]
    started = now()
    await library.hold_all(keys)
    return [(now() - started) // count]


async def calls(library: Library, key: str, place: int, callers: int, each: int, keys: int) -> list[int]:
    feature = Feature(place)

    async def client(caller: int) -> int:
        taken = range(keys) if feature is Feature.SEVERAL_KEYS else [caller % keys]
        for call in range(each):
            settings = settings_of(feature, writes=(caller + call) % 10 == 9)
            await library.call(feature, [f"{key}:{call}:{number}" for number in taken], settings)
        return 0

    started = time.process_time_ns()
    await library.together([client(number) for number in range(callers)])
    return [time.process_time_ns() - started]


WORKLOADS: dict[str, Callable[..., Coroutine[Any, Any, list[int]]]] = {
    work.__name__: work for work in (pairs, apart, wait, contend, many, calls)
}


async def wait_once(library: Library, url: str) -> None:
    """A mutex that has waited stays subscribed, as a service's does, so each lock costs more."""
    key = str(uuid.uuid4())
    await library.turn(key)  # Connecting and a failover pause must not use up the busy time.
    with connect(url) as client:
        client.set(key, "busy", px=200)
    await library.turn(key)


async def serve(kind: type[Library], read: Callable[[], Coroutine[Any, Any, bytes]]) -> None:
    library_for = functools.cache(kind)
    waited_at = set()
    print(flush=True)
    while line := await read():
        verb, url, key, *numbers = line.decode().split()
        library = library_for(url)
        if IS_OURS and verb in ("pairs", "apart", "many", "calls") and url not in waited_at:
            waited_at.add(url)
            await wait_once(library, url)
        if verb == "hold":
            held = await library.acquire(key)
            print(flush=True)
            await read()
            answer = [now()]
            await library.release(held)
            await read()
        else:
            answer = await WORKLOADS[verb](library, key, *map(int, numbers))
        print(" ".join(map(str, answer)), flush=True)


async def serve_on_loop(kind: type[Library]) -> None:
    reader = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    await serve(kind, reader.readline)


async def read_blocking() -> bytes:
    return sys.stdin.buffer.readline()


def exit_with_traceback(failure: threading.ExceptHookArgs) -> None:
    """Ends the process when a thread fails, because the other clients might wait for its lock."""
    threading.__excepthook__(failure)
    os._exit(1)


if __name__ == "__main__":
    threading.excepthook = exit_with_traceback
    chosen = LIBRARIES[sys.argv[1]]
    if issubclass(chosen, AsyncLibrary):
        asyncio.run(serve_on_loop(chosen))
    else:
        finish(serve(chosen, read_blocking))
