"""Patches some modules for gevent or eventlet, connects, and defines what the scripts of
test_partial_patches.py share. Each script is appended to this program."""

# The scripts use these imports too.
# ruff: noqa: F401

import sys

from __main__ import PATIENCE, PATIENT

url, key, library, parts = sys.argv[1:]
parts = parts.split()
if library == "eventlet":
    import eventlet as green

    green.monkey_patch(**dict.fromkeys(parts, True))

    import redis._parsers.hiredis as parser

    parser._HAS_POLL &= "select" not in parts
else:
    import gevent as green
    import gevent.monkey

    for part in parts:
        getattr(gevent.monkey, f"patch_{part}")()

import os
import threading
import time
from functools import partial

import redis

from redismutex import BlockTimeExceedError, Lock, LockLost, MutexUnavailableError, RedisMutex

conn = redis.from_url(url)
mutex = RedisMutex(conn, **PATIENT)


class Chooses(RedisMutex):
    def generate_unique_id(self):
        return os.urandom(8).hex()


def join(greenlets):
    if library == "eventlet":
        return [one.wait() for one in greenlets]
    return green.joinall(greenlets, raise_error=True)


def until_waiting(count, name=key):
    until = time.monotonic() + PATIENCE / 3
    while (waiting := conn.zcard(f"redismutex:{{{name}}}:queue")) != count:
        assert time.monotonic() < until, f"{waiting} waiters, not {count}"
        green.sleep(0.002)


def ways(server=conn, block_time=PATIENCE, **settings):
    """Each way to acquire, by its name, as a function of the key."""
    chooses = Chooses(server, **settings)
    plain = RedisMutex(server, **settings)
    return {
        "acquire": partial(plain.acquire, block_time=block_time),
        "token": partial(chooses.acquire, block_time=block_time),
        "share": partial(plain.acquire, limit=2, block_time=block_time),
        "all": lambda name: plain.acquire_all([name, name + "2"], block_time=block_time),
        "all with token": lambda name: chooses.acquire_all([name, name + "2"], block_time=block_time),
        "once": lambda name: RedisMutex(server, block_time=block_time, renew=True, **settings).once(name, 10**8),
    }


def grant_unnoticed(calls):
    """Hands a lock to a greenlet for each call. They do not run until the caller yields."""
    guards = [mutex.acquire(key + way) for way in calls]
    waiters = [green.spawn(call, key + way) for way, call in calls.items()]
    for way in calls:
        until_waiting(1, key + way)
    for guard in guards:
        guard.release()
    return waiters


def block_hub_until(holds):
    while not holds():
        threading.Event().wait(0.01)
