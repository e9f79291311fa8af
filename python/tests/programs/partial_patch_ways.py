"""Defines the ways to acquire and to block the hub, for the script that follows."""

# The script that follows uses these imports too.
# ruff: noqa: F401

from functools import partial
from redismutex import LockLost, MutexUnavailableError

from __main__ import PATIENCE, RedisMutex, conn, green, key, mutex, os, threading, until_waiting


class Chooses(RedisMutex):
    def generate_unique_id(self):
        return os.urandom(8).hex()


def ways(server=conn, block_time=PATIENCE, **settings):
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
    # Each waiter is handed its lock, and does not run until the caller yields.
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


green.sleep(0)
