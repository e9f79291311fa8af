"""Holds a timed `Lock` in every way that is restored, in a child process that a test directs.

The process prints "holding" once it has all its locks, and releases them when its input ends.
"""

from __future__ import annotations

import asyncio
import functools
import select
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import redis.asyncio

import redismutex.aio
from support.waiting import PATIENCE, done, finish

# A holder has two thirds of this for a failover, and each test waits for it once.
LONGEST_LEASE = 12
TIMEOUT = 600
KINDS = {"exclusive": {}, "semaphore": {"limit": 2}, "reader": {"shared": True}}
HEARTBEATS = {
    "add": lambda lock: lock.extend(1),
    "replace": lambda lock: lock.extend(TIMEOUT, replace_ttl=True),
    "reacquire": lambda lock: lock.reacquire(),
}


def cells(topology, runtime):
    """The key, kind and way of each lock of one process. A quorum has no shares."""
    kinds = ["exclusive"] if topology == "quorum" else KINDS
    return [(f"{{it}}:{runtime}:{kind}:{way}", kind, way) for kind in kinds for way in ("block", *HEARTBEATS)]


def connect(library, topology, ports):
    if topology == "sentinel":
        return library.Sentinel([("127.0.0.1", ports[0])]).master_for("it")
    if topology == "cluster":
        return library.RedisCluster(host="127.0.0.1", port=ports[0])
    clients = [library.Redis(host="127.0.0.1", port=port) for port in ports]
    return clients if topology == "quorum" else clients[0]


def timed_lock(conn, name, lock_class=redismutex.Lock, **settings):
    bound = functools.partial(lock_class, longest_lease=LONGEST_LEASE, **settings)
    if isinstance(conn, list):
        return bound(conn, name, timeout=TIMEOUT, blocking_timeout=PATIENCE)
    return conn.lock(name, timeout=TIMEOUT, blocking_timeout=PATIENCE, lock_class=bound)


def main(runtime, topology, ports):
    is_async = runtime == "asyncio"
    conn = connect(redis.asyncio if is_async else redis, topology, ports)
    lock_class, sleep = (redismutex.aio.Lock, asyncio.sleep) if is_async else (redismutex.Lock, time.sleep)
    mine = cells(topology, runtime)
    missing = list(range(len(mine)))

    async def work(lock, way):
        if missing.pop() == 0:
            print("holding", flush=True)
        while not select.select([sys.stdin], [], [], 0)[0]:
            await done(sleep(0.5))
            if way in HEARTBEATS:
                try:
                    assert await done(HEARTBEATS[way](lock))
                except redis.ConnectionError as outage:
                    print(lock.name, outage, file=sys.stderr)
        assert await done(lock.owned()), lock.name

    async def hold(name, kind, way):
        lock = timed_lock(conn, name, lock_class, **KINDS[kind])
        if way != "block":
            assert await done(lock.acquire())
            await work(lock, way)
            await done(lock.release())
        elif is_async:
            async with lock:
                await work(lock, way)
        else:
            with lock:
                await work(lock, way)

    async def hold_in_tasks():
        await asyncio.gather(*(hold(*cell) for cell in mine))

    if is_async:
        asyncio.run(hold_in_tasks())
    else:
        # gevent's patches turn these threads into greenlets.
        with ThreadPoolExecutor(len(mine)) as pool:
            list(pool.map(lambda cell: finish(hold(*cell)), mine))
