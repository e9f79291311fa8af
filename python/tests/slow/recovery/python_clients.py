"""The program with the Python columns. clients.py describes the lines that it reads and writes.

Each column repeats a *step*, which is a function of a key and of a function to report with.
"""

import asyncio
import json
import logging
import os
import sys
import threading
import time
from functools import partial

import redis

import redismutex
import redismutex.aio

from .settings import PASSWORD, PORT, TAGS, USER, key_of, new_mutex, unshared

CALL_INTERVAL_SECONDS = 0.3
THREAD_COUNTS = {"4-threads": 4, "idle-pool": 4}


def report_grant(guard, report):
    if guard is None:
        raise RuntimeError("a free lock is busy")
    if guard.fence is None:
        raise RuntimeError("the lock has no fence")
    report("worked")


def tries(mutex, key, report, **options):
    if guard := mutex.try_acquire(key, **options):
        guard.release()
    report_grant(guard, report)


def waits(mutex, key, report, **options):
    with mutex.acquire(key, **options) as guard:
        report_grant(guard, report)


def waits_in_asyncio(mutex, key, report, **options):
    async def forever():
        while True:
            try:
                async with mutex.acquire(key, **options) as guard:
                    report_grant(guard, report)
            except Exception as error:
                report("failed", error)
            await asyncio.sleep(CALL_INTERVAL_SECONDS)

    asyncio.run(forever())


def holds(mutex, key, report, **options):
    with mutex.acquire(key, **options) as guard:
        left = guard.remaining()
        while not guard.lost.wait(0.2):
            if guard.remaining() > left:
                report("worked")
            left = guard.remaining()
        report("lost")


def stands_by(mutex, key, report):
    mutex.lead(key, lambda _: report("worked"))


def repeats(mutex, key, report):
    for turn in mutex.repeat(key, 1):
        with turn:
            report("worked")


def locks(conn, lease, lock_class, key, report):
    with conn.lock(key, timeout=lease, blocking_timeout=5, lock_class=lock_class):
        report("worked")


def reads_cache(conn, _key, report):
    for tag in TAGS:
        conn.get(tag)
    report("worked")


def redis_py(topology, names, lease, ca_file):
    """The application's client, which also serves its cache."""
    link = {"socket_timeout": lease, "socket_connect_timeout": lease - 1}
    if ca_file:
        link |= {"ssl": True, "ssl_ca_certs": ca_file}
    settings = {"username": USER, "password": PASSWORD, **link}
    if topology == "Address":
        return redis.Redis(names[0], PORT, **settings)
    if topology == "Sentinel":
        sentinels = redis.Sentinel([(name, PORT) for name in names], sentinel_kwargs=link, **settings)
        return sentinels.master_for("main")
    return redis.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(name, PORT) for name in names], **settings)


def columns(topology, urls, names, lease, ca_file):
    def mutex(target=urls, **settings):
        return new_mutex(target, lease, **settings)

    short = {"expiry": lease, "block_time": 2}
    steps = {
        "idle-try": partial(tries, mutex(), expiry=lease),
        "idle-wait": partial(waits, mutex(), expiry=lease),
        "idle-pool": partial(waits, mutex(), expiry=lease, block_time=None),
        "tries": partial(tries, mutex(), expiry=lease),
        "4-threads": partial(waits, mutex(), expiry=lease),
        "asyncio": partial(waits_in_asyncio, mutex(kind=redismutex.aio.RedisMutex), expiry=lease),
        "holder": partial(holds, mutex(renew=True), expiry=lease),
        "waiter": partial(waits, mutex(), expiry=lease, block_time=None),
        "standby": partial(stands_by, mutex(**short)),
    }
    # A quorum has neither `repeat` nor a client of redis-py.
    if topology == "Quorum":
        return steps
    conn = redis_py(topology, names, lease, ca_file)
    return steps | {
        "repeat": partial(repeats, mutex(**short)),
        "idle-conn": partial(waits, mutex(conn), expiry=lease),
        "busy-conn": partial(waits, mutex(conn), expiry=lease),
        "idle-Lock": partial(locks, conn, lease, partial(redismutex.Lock, **unshared(lease))),
        "Lock": partial(locks, conn, lease, partial(redismutex.Lock, **unshared(lease))),
        "peer-cache": partial(reads_cache, conn),
        "peer-idle": partial(locks, conn, lease, None),
        "peer-busy": partial(locks, conn, lease, None),
    }


def write_line(column, kind, error=None):
    detail = f"{type(error).__name__}: {error}".replace("\n", " ")[:600] if error else ""
    # One system call, so that the lines of two threads do not mix.
    os.write(1, f"{column} {kind} {detail}\n".encode())


def repeat_step(column, key, step, healed):
    """An idle client locks once before the event, and once after it."""
    report = partial(write_line, column)
    while True:
        try:
            step(key, report)
            if "idle" in column:
                if healed.is_set():
                    return
                healed.wait()
        except redismutex.MutexPausedError:
            pass  # A failover pause stops a new client too.
        except redismutex.MutexConfigError as error:
            # An application calls `lead` or `repeat` once, so this would be its end.
            report("ended" if column in ("standby", "repeat") else "failed", error)
        except Exception as error:
            report("failed", error)
        time.sleep(CALL_INTERVAL_SECONDS)


def main():
    logging.disable(logging.CRITICAL)
    healed = threading.Event()
    for column, step in columns(**json.loads(sys.argv[1])).items():
        write_line(column, "exists")
        for number in range(THREAD_COUNTS.get(column, 1)):
            key = f"{key_of(column)}{number or ''}"
            threading.Thread(target=repeat_step, args=(column, key, step, healed), daemon=True).start()
    write_line("all", "announced")
    for _ in sys.stdin:
        healed.set()


if __name__ == "__main__":
    main()
