"""A block whose lease runs out unnoticed gets a stand-in, which keeps rivals out until it ends."""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from redis.exceptions import LockError

from redismutex import Lock, LockLost, MutexError, RedisMutex, aio, with_redismutex
from support.host import unix_only
from support.relay import Relay
from support.servers import port_of
from support.waiting import LONG_LEASE, PATIENCE, eventually, eventually_async

LEASE = 2
RENEWED = {"expiry": LEASE, "renew": True}
STAND_IN = b"~stand-in:"

pytestmark = pytest.mark.timed


def has_stand_in(conn, key="key"):
    return (conn.get(key) or b"").startswith(STAND_IN)


def be_down_beyond_the_lease(server):
    """The server returns without its data. Nothing here tells a guard's program of the loss."""
    server.kill()
    time.sleep(LEASE)
    server.start()


@contextlib.contextmanager
def lost_block(block, server):
    with pytest.raises(LockLost), block as guard:
        be_down_beyond_the_lease(server)
        eventually(lambda: has_stand_in(server.client()))
        yield guard


def test_job_loses_no_update_in_a_restart_that_outlasts_its_lease(quiet_server):
    balance = [0]

    def deposit(mutex, work):
        with mutex.acquire("key", block_time=PATIENCE):
            before = balance[0]
            work()
            balance[0] = before + 1

    def outlast_the_pause():
        waiters.append(pool.submit(deposit, RedisMutex(quiet_server.url, label="waiter", **RENEWED), int))
        be_down_beyond_the_lease(quiet_server)
        time.sleep(3 + LEASE)

    waiters = []
    with ThreadPoolExecutor() as pool, pytest.raises(LockLost):
        deposit(RedisMutex(quiet_server.url, **RENEWED), outlast_the_pause)
    waiters[0].result()
    assert balance == [2]


def test_each_kind_of_block_has_one_and_nothing_else_has(quiet_server, quiet_conn):
    url = quiet_server.url
    mutex, nested = RedisMutex(url, **RENEWED), RedisMutex(url, reentrant=True, **RENEWED)
    covered = ["guard", "first", "second", "once", "nested", "1.0.0", "untimed", "timed", "decorated"]
    bare = mutex.acquire("bare")

    @with_redismutex(url, "decorated", **RENEWED)
    def work():
        be_down_beyond_the_lease(quiet_server)
        eventually(lambda: all(has_stand_in(quiet_conn, key) for key in covered))
        assert not quiet_conn.exists("bare", "share", "unrenewed")
        finished.append(True)

    finished = []
    with pytest.raises((MutexError, LockError)), contextlib.ExitStack() as blocks:
        for block in (
            mutex.acquire("guard"),
            mutex.acquire_all(["first", "second"]),
            mutex.once("once", 1000 * 86400),
            nested.acquire("nested"),
            nested.acquire("nested"),
            mutex.acquire_lock("1.0.0"),
            Lock(url, "untimed", expiry=LEASE),
            Lock(url, "timed", LONG_LEASE, **RENEWED),
            RedisMutex(url, limit=2, **RENEWED).acquire("share"),
            RedisMutex(url, expiry=LEASE).acquire("unrenewed"),
        ):
            blocks.enter_context(block)
        work()
    assert finished and not bare.is_valid()
    eventually(lambda: not quiet_conn.exists(*covered), patience=LEASE / 2)


async def test_async_block_has_one(quiet_server, quiet_conn):
    with pytest.raises(LockLost):
        async with aio.RedisMutex(quiet_server.url, **RENEWED).acquire("key"):
            await asyncio.to_thread(be_down_beyond_the_lease, quiet_server)
            await eventually_async(lambda: has_stand_in(quiet_conn))
    await eventually_async(lambda: not quiet_conn.exists("key"))


@pytest.mark.parametrize("topology", ["sentinel", "cluster"])
def test_block_has_one_in_each_topology(topology, request, own_servers):
    if topology == "sentinel":
        port, conn = request.getfixturevalue("sentinel")
        url = f"redis+sentinel://127.0.0.1:{port}/it/0"
    else:
        conn = request.getfixturevalue("cluster")
        url = f"redis+cluster://127.0.0.1:{port_of(conn)}"
    with pytest.raises(LockLost), RedisMutex(url, **RENEWED).acquire("key"):
        be_down_beyond_the_lease(own_servers[port_of(conn)])
        eventually(lambda: conn.info("keyspace") and has_stand_in(conn))


def test_it_has_the_fence_and_the_label_and_ends_with_a_forced_release(quiet_server, quiet_conn):
    mutex = RedisMutex(quiet_server.url, label="job", **RENEWED)
    with lost_block(mutex.acquire("key"), quiet_server) as guard:
        # Neither of these tells the program of the loss.
        assert repr(guard) and guard.fence
        time.sleep(LEASE)
        holder = mutex.holder("key")
        assert (holder.fence, holder.label) == (guard.fence, "job")
        with pytest.raises(MutexError):
            mutex.extend_by_token("key", guard.value, LONG_LEASE)
        assert quiet_conn.delete("key")
        time.sleep(LEASE)
        assert not quiet_conn.exists("key")


def test_it_ends_when_the_program_learns_of_the_loss(quiet_server, quiet_conn):
    def fails(call):
        with pytest.raises(MutexError):
            call()

    mutex = RedisMutex(quiet_server.url, reentrant=True, **RENEWED)
    ways = {
        "lost": lambda guard: guard.lost.is_set(),
        "wait": lambda guard: guard.lost.wait(0),
        "is_valid": lambda guard: guard.is_valid(),
        "remaining": lambda guard: guard.remaining(),
        "extend": lambda guard: fails(lambda: guard.extend(LEASE)),
        "again": lambda guard: fails(lambda: mutex.acquire(guard.key).__enter__()),
    }
    lock = Lock(quiet_server.url, "owned", expiry=LEASE)
    with pytest.raises((MutexError, LockError)), contextlib.ExitStack() as blocks:
        guards = {key: blocks.enter_context(mutex.acquire(key)) for key in [*ways, "unaware"]}
        blocks.enter_context(lock)
        be_down_beyond_the_lease(quiet_server)
        eventually(lambda: all(has_stand_in(quiet_conn, key) for key in [*guards, "owned"]))
        for key, learn in ways.items():
            learn(guards[key])
        is_owned = lock.owned()
        with contextlib.suppress(AssertionError):
            eventually(lambda: not quiet_conn.exists(*ways, "owned"), patience=3 * LEASE)
        left = [key for key in [*guards, "owned"] if quiet_conn.exists(key)]
    assert left == ["unaware"] and not is_owned


def test_it_ends_at_max_hold(quiet_server, quiet_conn):
    mutex = RedisMutex(quiet_server.url, max_hold=4 * LEASE, **RENEWED)
    with lost_block(mutex.acquire("key"), quiet_server):
        eventually(lambda: not quiet_conn.exists("key"))


@unix_only
def test_block_that_ends_during_a_reclaim_leaves_no_key(quiet_server, quiet_conn):
    with Relay(quiet_server.port) as relay:
        mutex = RedisMutex(f"{relay.url}?socket_timeout={PATIENCE}", **RENEWED)
        with pytest.raises(LockLost), mutex.acquire("key"):
            relay.replies_pass.clear()
            time.sleep(LEASE)
            relay.replies_pass.set()
            eventually(lambda: has_stand_in(quiet_conn))
            relay.replies_pass.clear()
            sent = len(relay.requests)
            eventually(lambda: STAND_IN in b"".join(relay.requests[sent:]))
            threading.Timer(0.2, relay.replies_pass.set).start()
        eventually(lambda: not quiet_conn.exists("key"), patience=LEASE / 2)
