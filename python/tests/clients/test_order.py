"""Waiters that go through the user's client are served in the order of their first requests."""

from __future__ import annotations

import asyncio
import logging
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
import redis.asyncio

from redismutex import RedisMutex, aio
from redismutex._transport.client.waiters import ThreadWaiter
from support.host import unix_only
from support.locks import leftovers, queued, requests
from support.processes import run_script
from support.runtimes import PATCH
from support.waiting import LIMITS, LONG_LEASE, PATIENCE, PATIENT, Stopwatch, eventually, eventually_async


class Subclassed(redis.StrictRedis):
    """A client that may route commands anywhere, so its waiters poll."""

    def execute_command(self, *words, **options):
        return super().execute_command(*words, **options)


def start_waiter(client, key, served, name):
    def wait():
        with RedisMutex(client, transport="client", **PATIENT).acquire(key, block_time=PATIENCE):
            served.append(name)

    thread = threading.Thread(target=wait)
    thread.start()
    return thread


def queue_at_once(took):
    """A delay before queueing would lengthen each of these times, and a stalled server only one."""
    return sorted(took)[-2] < 1.8


@pytest.mark.timed
@pytest.mark.parametrize("kind", [redis.StrictRedis, Subclassed])
def test_client_waiters_are_served_in_order(server, conn, key, kind):
    holder, served, threads, took = RedisMutex(conn, **PATIENT), [], [], []
    guard = holder.acquire(key)
    for number in range(4):
        # Each has a pool of its own, as a process has.
        client = kind(host="127.0.0.1", port=server.port, db=1)
        threads.append(start_waiter(client, key, served, number))
        with Stopwatch() as watch:
            eventually(lambda: queued(conn, key) == len(threads))
        took.append(watch.seconds)
    assert queue_at_once(took), took
    guard.release()
    with holder.acquire(key, block_time=PATIENCE):
        served.append("newcomer")
    for thread in threads:
        thread.join()
    assert served == [0, 1, 2, 3, "newcomer"]
    assert leftovers(conn, key) == []


@pytest.mark.timed
async def test_asyncio_client_waiters_are_served_in_order(server, conn, key):
    guard, served, tasks, took = RedisMutex(conn, **PATIENT).acquire(key), [], [], []

    async def wait(number):
        async with redis.asyncio.from_url(server.url) as client:
            async with aio.RedisMutex(client, transport="client", **PATIENT).acquire(key, block_time=PATIENCE):
                served.append(number)

    for number in range(4):
        tasks.append(asyncio.ensure_future(wait(number)))
        with Stopwatch() as watch:
            await eventually_async(lambda: queued(conn, key) == len(tasks))
        took.append(watch.seconds)
    assert queue_at_once(took), took
    guard.release()
    await asyncio.gather(*tasks)
    assert served == [0, 1, 2, 3]


GEVENT = (
    LIMITS
    + """
import sys, time, gevent, redis
from redismutex import RedisMutex
# One connection in the pool: the subscription must not take it.
pool = redis.BlockingConnectionPool.from_url(sys.argv[1], max_connections=1, decode_responses=True)
client = redis.StrictRedis(connection_pool=pool)
with RedisMutex(client, delay=PATIENCE, transport="client", **PATIENT).acquire(b"\\xff"):
    pass
"""
)


def test_gevent_waiter_gets_a_pushed_grant(own_server):
    server = own_server()
    conn, ran = server.client(), []
    guard = RedisMutex(conn, **PATIENT).acquire(b"\xff")
    thread = threading.Thread(target=lambda: ran.append(run_script(PATCH["gevent"] + GEVENT, server.url)))
    thread.start()
    (entry,) = eventually(lambda: conn.zrange(b"redismutex:{\xff}:queue", 0, -1))
    assert entry.split()[3] in conn.pubsub_channels()
    time.sleep(0.6)
    before = requests(conn)
    time.sleep(0.6)
    assert requests(conn) - before <= 2
    guard.release()
    thread.join()
    assert (ran[0].returncode, ran[0].stderr) == (0, "")


@pytest.mark.parametrize(("kind", "polls"), [(redis.StrictRedis, False), (Subclassed, True)])
def test_local_release_wakes_only_a_waiter_that_polls(server, conn, key, monkeypatch, kind, polls):
    """The lock may have gone to another process, so the woken waiter's request would be wasted."""
    client, served, wakers, waits = kind(host="127.0.0.1", port=server.port, db=1), [], [], []
    wake, wait = ThreadWaiter.wake, ThreadWaiter.wait
    monkeypatch.setattr(ThreadWaiter, "wake", lambda self: wakers.append(threading.get_ident()) or wake(self))
    monkeypatch.setattr(ThreadWaiter, "wait", lambda *args: waits.append(queued(conn, key)) or wait(*args))
    guard = RedisMutex(client, transport="client", **PATIENT).acquire(key)
    thread = start_waiter(client, key, served, "waiter")
    eventually(lambda: any(waits))
    guard.release()
    thread.join(PATIENCE)
    assert served == ["waiter"]
    assert (threading.get_ident() in wakers) == polls


def test_waiter_outlives_the_connection_of_its_subscription(own_server, key):
    server = own_server()
    conn, served = server.client(), []
    guard = RedisMutex(conn, **PATIENT).acquire(key)
    thread = start_waiter(server.client(), key, served, "waiter")
    eventually(lambda: queued(conn, key) and conn.pubsub_channels())
    assert conn.client_kill_filter(_type="pubsub") >= 1
    guard.release()
    thread.join(PATIENCE)
    assert served == ["waiter"]


def test_refused_subscription_keeps_the_order_and_is_logged_once(own_server, key, caplog):
    server = own_server()
    conn, served, threads = server.client(), [], []
    conn.execute_command("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-subscribe")
    client = server.client(username="app", password="secret")
    guard = RedisMutex(conn, **PATIENT).acquire(key)
    with caplog.at_level(logging.WARNING, "redismutex"):
        for number in range(3):
            threads.append(start_waiter(client, key, served, number))
            eventually(lambda: queued(conn, key) == len(threads))
        guard.release()
        for thread in threads:
            thread.join()
    assert served == [0, 1, 2]
    assert caplog.text.count("refuses SUBSCRIBE") == 1


def test_free_lock_needs_no_subscription(own_server, key):
    conn = own_server().client()
    with RedisMutex(conn, transport="client", **PATIENT).acquire(key):
        assert conn.pubsub_channels() == []


FORKING = (
    LIMITS
    + """
import os, sys, threading, time, redis
from redismutex import RedisMutex
conn, key = redis.from_url(sys.argv[1]), sys.argv[2]
mutex = RedisMutex(conn, transport="client", **PATIENT)
threading.Thread(target=mutex.acquire, args=(key,), kwargs={"block_time": PATIENCE}).start()
while not conn.exists("redismutex:{%s}:queue" % key):
    time.sleep(0.01)
if os.fork() == 0:
    conn.set("child", "started")
    conn.blpop("end", LONG_LEASE)
os._exit(0)
"""
)


@unix_only
def test_forked_child_does_not_keep_the_subscription_of_its_dead_parent(quiet_server, quiet_conn, key):
    quiet_conn.set(key, "somebody", ex=LONG_LEASE)
    subprocess.run([sys.executable, "-c", FORKING, quiet_server.url, key], check=True, timeout=PATIENCE)
    try:
        eventually(lambda: quiet_conn.exists("child") and not quiet_conn.pubsub_channels())
    finally:
        quiet_conn.rpush("end", "now")


def test_first_waiter_of_the_client_transport_tells_no_other_process(quiet_conn, key):
    mutex = RedisMutex(quiet_conn, transport="client", **PATIENT)
    with quiet_conn.pubsub() as uninvolved, ThreadPoolExecutor(1) as pool:
        uninvolved.subscribe("redismutex:another-process")
        assert uninvolved.get_message(timeout=PATIENCE)["type"] == "subscribe"
        with mutex.acquire(key):
            waiter = pool.submit(mutex.acquire, key)
            eventually(lambda: queued(quiet_conn, key))
        waiter.result(PATIENCE).release()
        quiet_conn.publish("redismutex:another-process", "end")
        assert uninvolved.get_message(timeout=PATIENCE)["data"] == b"end"
