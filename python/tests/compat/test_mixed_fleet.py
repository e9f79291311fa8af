"""redismutex 1.0.0 and today's version exclude each other on one key, in both directions."""

from __future__ import annotations

import subprocess
import sys

import pytest
import redis

from support.locks import leftovers
from support.servers import Server
from support.waiting import LIMITS, LONG_LEASE, PATIENCE, PATIENT

# What an old process does: SET NX EX until it is granted, then GET, compare and DEL.
OLD = (
    LIMITS
    + """
import sys, time, uuid, redis
port, key, turns = int(sys.argv[1]), sys.argv[2], int(sys.argv[3])
conn = redis.StrictRedis(host="127.0.0.1", port=port, db=1)
for _ in range(turns):
    value = str(uuid.uuid4())
    while not conn.set(key, value, nx=True, ex=LONG_LEASE):
        time.sleep(0.01)
    assert conn.incr(key + ":inside") == 1
    time.sleep(0.002)
    conn.decr(key + ":inside")
    conn.incr(key + ":turns")
    assert conn.get(key).decode() == value
    conn.delete(key)
"""
)

NEW = (
    LIMITS
    + """
import sys, time, redis
from redismutex import RedisMutex
port, key, turns = int(sys.argv[1]), sys.argv[2], int(sys.argv[3])
conn = redis.StrictRedis(host="127.0.0.1", port=port, db=1)
mutex = RedisMutex(conn, delay=0.02, transport=sys.argv[4], **PATIENT)
for _ in range(turns):
    with mutex.acquire_lock(key):
        assert conn.incr(key + ":inside") == 1
        time.sleep(0.002)
        conn.decr(key + ":inside")
        conn.incr(key + ":turns")
"""
)


def test_old_and_new_exclude_each_other(server: Server, conn: redis.StrictRedis, key: str, transport: str) -> None:
    turns = 40
    words = [str(server.port), key, str(turns)]
    commands = [[OLD, *words], [OLD, *words], [NEW, *words, transport], [NEW, *words, transport]]
    fleet = [subprocess.Popen([sys.executable, "-c", *command]) for command in commands]
    assert [process.wait(PATIENCE) for process in fleet] == [0] * 4
    assert int(conn.get(key + ":turns")) == turns * len(fleet)
    assert leftovers(conn, key) == []


@pytest.mark.parametrize("mode", ["auto", "client"])
def test_a_lock_of_redis_py_excludes_too(conn: redis.StrictRedis, key: str, mode: str) -> None:
    from redismutex import RedisMutex

    mutex = RedisMutex(conn, transport=mode, **PATIENT)
    with conn.lock(key, timeout=LONG_LEASE):
        assert mutex.try_acquire(key) is None
    with mutex.acquire(key):
        assert conn.lock(key, timeout=LONG_LEASE).acquire(blocking=False) is False
