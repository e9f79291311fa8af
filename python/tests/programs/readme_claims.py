"""The claims in the README of redismutex 1.0.0, which `run_all` checks.

Each function is one sentence of the README; `conn` and `mutex` were made before anything was
patched or forked.
"""

import json
import sys
import time
import types
import uuid
import redis
from redismutex import RedisMutex
from redismutex.errors import BlockTimeExceedError, MutexLockError

from __main__ import LONG_LEASE, PATIENCE, PATIENT


port, key, examples = int(sys.argv[1]), sys.argv[2], json.loads(sys.argv[3])
conn = redis.StrictRedis(host="127.0.0.1", port=port, db=1)
mutex = RedisMutex(conn, delay=0.1, **PATIENT)


def raises(kind, work):
    try:
        work()
    except kind:
        return
    raise AssertionError(f"no {kind.__name__}")


def examples_run(own):
    said = []
    names = {"__name__": "example", "print": lambda *words: said.append(words), "HttpResponse": lambda: 200}
    for example in examples:
        exec(example.replace("6379", str(port)).replace("YOUR-MUTEX-KEY", own), names)
    assert names["foobar"]() == "foobar"
    request = types.SimpleNamespace(user=types.SimpleNamespace(id=own))
    assert names["user_settings"](request, page=1) == 200
    assert said[0][0] == own and uuid.UUID(said[0][1])


def key_and_value_are_known_inside_only(own):
    with mutex.acquire_lock(own):
        assert mutex.key == own and conn.get(own) == mutex.value.encode()
    assert (mutex.key, mutex.value) == (None, None)


def others_wait_until_it_is_unlocked(own):
    with mutex.acquire_lock(key):
        alone()
    assert mutex.key is None


def mutex_that_does_not_block_does_not_wait(own):
    with mutex.acquire_lock(own):
        raises(MutexLockError, lambda: RedisMutex(conn, blocking=False, expiry=LONG_LEASE).acquire_lock(own))


def longest_wait_is_block_time(own):
    conn.set(own, "somebody", ex=LONG_LEASE)
    begin = time.monotonic()
    raises(BlockTimeExceedError, lambda: RedisMutex(conn, block_time=1, delay=0.5, expiry=2).acquire_lock(own))
    assert time.monotonic() - begin >= 1
    conn.delete(own)


def delay_is_less_than_block_time(own):
    raises(ValueError, lambda: RedisMutex(conn, block_time=1, delay=2))


def expiry_is_greater_than_block_time(own):
    raises(ValueError, lambda: RedisMutex(conn, block_time=5, expiry=4))


def lock_that_nobody_releases_ends_with_expiry(own):
    dead = RedisMutex(conn, block_time=1, expiry=1)
    dead.acquire_lock(own, block_time=PATIENCE)
    dead.reset()
    with mutex.acquire_lock(own):
        assert mutex.key == own


def process_of_1_0_0_is_kept_out(own):
    value = str(uuid.uuid4())
    while not conn.set(key, value, nx=True, ex=LONG_LEASE):
        time.sleep(0.01)
    alone()
    assert conn.get(key) == value.encode()
    conn.delete(key)


def alone():
    assert conn.incr(key + ":inside") == 1
    time.sleep(0.01)
    conn.decr(key + ":inside")


def run_all(number):
    for work in (
        examples_run,
        key_and_value_are_known_inside_only,
        others_wait_until_it_is_unlocked,
        mutex_that_does_not_block_does_not_wait,
        longest_wait_is_block_time,
        delay_is_less_than_block_time,
        expiry_is_greater_than_block_time,
        lock_that_nobody_releases_ends_with_expiry,
        process_of_1_0_0_is_kept_out,
    ):
        work(f"{key}:{number}:{work.__name__}")
