"""Many waiters for one lock over the client transport: throughput stays that of 1.0.0, and no
waiter starves."""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Callable

import pytest
import redis
import redis.asyncio
from redis.backoff import NoBackoff
from redis.retry import Retry

from redismutex import RedisMutex, aio
from redismutex._transport.client.aio import TaskWaiter
from redismutex._transport.client.waiters import ThreadWaiter
from support.locks import leftovers, queued
from support.servers import Server
from support.waiting import LIMITS, LONG_LEASE, PATIENCE, PATIENT, eventually, eventually_async

THREADS = 20


@pytest.fixture
def rare_polls(monkeypatch: pytest.MonkeyPatch) -> None:
    """A waiter that is not woken sleeps for 2 s, so 100 turns by polls alone outlast PATIENCE."""
    for kind in (ThreadWaiter, TaskWaiter):
        monkeypatch.setattr(kind, "wait", lambda self, _, wait=kind.wait: wait(self, 2))


@pytest.mark.usefixtures("rare_polls")
def test_threads_do_not_wait_for_the_poll_of_another(conn: redis.StrictRedis, key: str) -> None:
    mutex = RedisMutex(conn, transport="client", **PATIENT)
    counts = [0] * THREADS

    def work(number: int) -> None:
        while sum(counts) < 5 * THREADS:
            with mutex.acquire_lock(key):
                counts[number] += 1

    with ThreadPoolExecutor(THREADS) as pool:
        with mutex.acquire(key):
            calls = pool.map(work, range(THREADS))
            eventually(lambda: queued(conn, key) == THREADS)
            begin = time.monotonic()
        list(calls)
    assert time.monotonic() - begin < PATIENCE
    # In turn, too: with 1.0.0 some never get it.
    assert min(counts) > 0 and max(counts) <= 4 * min(counts) + 4, counts
    assert leftovers(conn, key) == []


@pytest.mark.usefixtures("rare_polls")
async def test_tasks_get_the_lock_at_once(server: Server, conn: redis.StrictRedis, key: str) -> None:
    import asyncio

    client = redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=1)
    mutex = aio.RedisMutex(client, transport="client", **PATIENT)
    order: list[int] = []

    async def work(number: int) -> None:
        for _ in range(5):
            async with mutex.acquire_lock(key):
                order.append(number)
                await asyncio.sleep(0.001)

    async with mutex.acquire(key):
        calls = []
        for number in range(THREADS):
            calls.append(asyncio.ensure_future(work(number)))
            await eventually_async(lambda: queued(conn, key) == len(calls))
    begin = time.monotonic()
    await asyncio.gather(*calls)
    assert time.monotonic() - begin < PATIENCE
    assert len(order) == 5 * THREADS
    assert leftovers(conn, key) == []
    await client.aclose()


CROWD = (
    LIMITS
    + """
import sys, threading, time, redis
from redismutex import RedisMutex
conn = redis.StrictRedis(host="127.0.0.1", port=int(sys.argv[1]), db=1)
mutex = RedisMutex(conn, transport=sys.argv[3], **PATIENT)
def work():
    while True:
        with mutex.acquire_lock(sys.argv[2]):
            conn.incr(sys.argv[2] + ":turns")
            time.sleep(0.01)
for _ in range(5):
    threading.Thread(target=work, daemon=True).start()
sys.stdin.read()
"""
)


@pytest.mark.parametrize("crowd", ["native", "client"])
def test_a_waiter_that_polls_gets_its_turn_beside_a_crowd(
    server: Server, conn: redis.StrictRedis, key: str, crowd: str
) -> None:
    """Another process never leaves the lock free for longer than a moment."""
    mutex = RedisMutex(conn, transport="client", **PATIENT)
    command = [sys.executable, "-c", CROWD, str(server.port), key, crowd]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        try:
            eventually(lambda: int(conn.get(key + ":turns") or 0) > 5)
            for _ in range(2):
                with mutex.acquire_lock(key):
                    turns = conn.get(key + ":turns")
                    time.sleep(0.05)
                    assert conn.get(key + ":turns") == turns
            # The others go on.
            eventually(lambda: int(conn.get(key + ":turns")) > int(turns) + 5)
        finally:
            process.kill()


def test_a_queued_waiter_spares_a_server_that_is_gone(own_server: Callable[..., Server], key: str) -> None:
    server = own_server()
    asked = 0

    class Counting(redis.StrictRedis):
        def execute_command(self, *words: Any, **options: Any) -> Any:
            nonlocal asked
            asked += 1
            return super().execute_command(*words, **options)

    client = Counting(host="127.0.0.1", port=server.port, db=1, retry=Retry(NoBackoff(), 0))
    looking = server.client()
    looking.set(key, "somebody", ex=LONG_LEASE)
    mutex = RedisMutex(client, transport="client")
    waiter = threading.Thread(target=lambda: mutex.acquire(key, block_time=PATIENCE).release())
    waiter.start()
    # By then it stands in the queue.
    eventually(lambda: looking.zcard(f"redismutex:{{{key}}}:queue"))
    server.kill()
    time.sleep(0.2)
    begin, before = time.monotonic(), asked
    time.sleep(1.5)
    assert asked - before < 20 * (time.monotonic() - begin)
    # It has lost everything: the lock is free.
    server.start()
    waiter.join(PATIENCE)
    assert not waiter.is_alive()
    for one in (client, looking):
        one.connection_pool.disconnect()
