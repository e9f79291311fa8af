"""Checks of a lock's keys, lease and requests, and a way to begin a failover pause."""

from __future__ import annotations

import threading
import time
from typing import Any, Callable

import pytest

from redismutex import BlockTimeExceedError, LockLost, MutexPausedError, MutexUnavailableError, RedisMutex
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, eventually


def leftovers(conn: Any, key: str) -> list[Any]:
    """What a lock that nobody holds or waits for must not leave: its record and its queue."""
    names = [key, f"redismutex:{{{key}}}:queue", f"redismutex:{{{key}}}:seen"]
    return [name for name in names if conn.exists(name)]


def queued(conn: Any, key: str) -> int:
    """How many entries the queue of a lock has."""
    return int(conn.zcard(f"redismutex:{{{key}}}:queue"))


def has_lease(conn: Any, key: str, seconds: float, begin: float) -> bool:
    """Whether the key's TTL was set to `seconds` at some time since `begin`, by `time.monotonic`."""
    # group.lua rounds the end of a share's lease up to the next millisecond.
    left = (conn.pttl(key) - 1) / 1000
    return bool(seconds - (time.monotonic() - begin) - 0.01 <= left <= seconds)


def renewed(guard: Any) -> Callable[[], bool]:
    """A condition for `eventually`: the lease has grown since this call. Fails if it is lost."""
    left = guard.remaining()

    def has_grown() -> bool:
        nonlocal left
        before, left = left, guard.remaining()
        assert guard.is_valid(), "the lock was lost"
        return bool(left > before)

    return has_grown


def requests(conn: Any) -> int:
    """How many scripts the server has been asked to run, by anybody: use `quiet_conn`."""
    return int(conn.info("commandstats").get("cmdstat_evalsha", {"calls": 0})["calls"])


def rests(conn: Any) -> bool:
    """Whether a second goes by in which the server is asked next to nothing."""
    asked = requests(conn)
    time.sleep(1)
    return requests(conn) - asked <= 5


def works(mutex: RedisMutex, conn: Any, key: str) -> None:
    """Exclusion, waiting, renewal and loss through this mutex."""
    mutex.delay, mutex.block_time, mutex.expiry = 0.05, PATIENCE, LONG_LEASE
    with mutex.acquire_lock(key):
        assert conn.exists(key)
        assert mutex.try_acquire(key) is None
        thread = threading.Thread(target=lambda: mutex.acquire(key).release())
        thread.start()
        time.sleep(0.15)
        mutex.extend(600)
        assert conn.pttl(key) > 500_000
        assert thread.is_alive()
    thread.join(PATIENCE)
    assert not thread.is_alive()
    with mutex.acquire_all([f"{key}:2", key]):
        assert conn.exists(key) and conn.exists(f"{key}:2")
    guard = mutex.acquire(key)
    holder = mutex.holder(key)
    assert holder is not None
    assert holder.value == guard.value
    conn.delete(key)
    with pytest.raises(LockLost):
        guard.extend(5)
    guard = mutex.acquire(key)
    conn.delete(key)
    with pytest.raises(LockLost):
        guard.release()
    mutex.block_time = 0.2
    conn.set(key, "somebody", ex=LONG_LEASE)
    with pytest.raises(BlockTimeExceedError):
        mutex.acquire_lock(key)
    assert mutex.release_by_force(key) is True
    assert leftovers(conn, key) == []


def pause(server: Server) -> RedisMutex:
    """Restarts the server without its data, and returns a mutex that has noticed."""
    mutex = RedisMutex(server.url, expiry=LONG_LEASE, block_time=0.1)
    mutex.acquire("warm", block_time=PATIENCE).release()
    server.kill()
    server.start()

    def is_paused() -> bool:
        with pytest.raises(MutexUnavailableError) as raised:
            mutex.acquire("free")
        return isinstance(raised.value, MutexPausedError)

    eventually(is_paused)
    return mutex
