"""`get_or_compute` and `single_flight`: one caller computes, and all others get its result."""

import asyncio
import marshal
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis.asyncio

from redismutex import LockLost, MutexConfigError, MutexLockError, RedisMutex, aio, single_flight
from support.host import unix_only
from support.locks import leftovers, queued, requests
from support.waiting import (
    LONG_LEASE,
    PATIENCE,
    PATIENT,
    SHORT_LEASE,
    end_other_tasks,
    eventually,
    eventually_async,
)

# A waiter that gets no message sleeps for the whole lease, which is longer than a test waits.
LONG = {"expiry": LONG_LEASE, "block_time": LONG_LEASE}
BINARY = bytes(range(256))


def never():
    pytest.fail("this caller must not compute")


@pytest.mark.parametrize(("transport", "ttl"), [("native", 0), ("client", 0), ("client", 600)])
def test_waiters_get_the_result_while_a_plain_waiter_gets_the_lock(server, conn, key, transport, ttl):
    def connect():
        return RedisMutex(server.client(decode_responses=True), transport=transport, **LONG)

    def compute():
        calls.append(pool.submit(connect().acquire, key))
        eventually(lambda: queued(conn, key) == 1)
        # Only one waiter is native, because the native waiters of a process share a queue entry.
        clients = [conn, server.client(decode_responses=True)]
        others = [RedisMutex(server.url, **LONG), *(RedisMutex(one, transport="client", **LONG) for one in clients)]
        calls.extend(pool.submit(other.get_or_compute, key, never) for other in others)
        eventually(lambda: queued(conn, key) == 4)
        return BINARY

    calls = []
    with ThreadPoolExecutor(4) as pool:
        assert connect().get_or_compute(key, compute, ttl) == BINARY
        with calls[0].result(PATIENCE):
            assert [call.result(PATIENCE) for call in calls[1:]] == [BINARY] * 3
    assert connect().get_or_compute(key, lambda: b"new") == (BINARY if ttl else b"new")
    assert leftovers(conn, key) == []


def test_hit_is_one_request(quiet_conn, key, transport):
    mutex = RedisMutex(quiet_conn, transport=transport, **LONG)
    assert mutex.get_or_compute(key, lambda: b"", ttl=600) == b""
    before = requests(quiet_conn)
    assert [mutex.get_or_compute(key, never) for _ in range(5)] == [b""] * 5
    assert requests(quiet_conn) - before == 5


def test_exactly_one_successor_computes_after_kill_9(server, conn, key):
    script = (
        "import sys, redismutex\n"
        "def compute(): print('computing', flush=True); sys.stdin.read()\n"
        "redismutex.RedisMutex(sys.argv[1], expiry=60).get_or_compute(sys.argv[2], compute)"
    )
    computed = []

    def compute():
        computed.append(threading.get_ident())
        return b"from the successor"

    command = [sys.executable, "-c", script, server.url, key]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with ThreadPoolExecutor(4) as pool, subprocess.Popen(command, **pipes) as child:
        assert child.stdout.readline().strip() == b"computing"
        child.kill()
        child.wait()
        mutexes = [RedisMutex(server.client(), transport="client", **LONG) for _ in range(3)]
        mutexes.append(RedisMutex(server.url, **LONG))
        # Shorten the dead holder's lease. The outcome is the same for a caller that comes late.
        assert conn.pexpire(key, 700)
        calls = [pool.submit(mutex.get_or_compute, key, compute, 600) for mutex in mutexes]
        assert [call.result(PATIENCE) for call in calls] == [b"from the successor"] * 4
    assert len(computed) == 1


def test_lock_is_renewed_while_the_caller_computes(conn, key):
    def compute_with(transport):
        name, left = f"{key}:{transport}", [float("inf")]

        def has_grown():
            left.append(conn.pttl(name))
            return left[-1] > left[-2]

        mutex = RedisMutex(conn, transport=transport, expiry=SHORT_LEASE, renew=False)
        return mutex.get_or_compute(name, lambda: eventually(has_grown) and b"slow")

    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(compute_with, ["native", "client"])) == [b"slow"] * 2


def test_failure_stores_nothing_and_frees_the_lock(conn, key, transport):
    mutex = RedisMutex(conn, transport=transport, **LONG)
    for compute, kind, words in [
        (lambda: 1 / 0, ZeroDivisionError, "zero"),
        (lambda: "text", TypeError, "must be bytes, not str"),
        (lambda: bytes(2**20 + 1), MutexConfigError, "1048577 bytes"),
        (lambda: mutex.get_or_compute(key, never), MutexLockError, "wait for itself"),
        (lambda: b"stale" * conn.delete(key), LockLost, "no longer ours"),
        (b"no function", TypeError, "must be a function"),
    ]:
        with pytest.raises(kind, match=words):
            mutex.get_or_compute(key, compute, ttl=600)
        assert leftovers(conn, key) == []
    with pytest.raises(MutexConfigError, match="ttl"):
        mutex.get_or_compute(key, never, ttl=-1)
    mutex.on_lost = "log"
    assert mutex.get_or_compute(key, lambda: b"stale" * conn.delete(key), ttl=600) == b"stale"
    assert mutex.get_or_compute(key, lambda: bytes(2**20), ttl=600) == bytes(2**20)


def test_mutex_that_does_not_block_raises_at_once(conn, key, transport):
    mutex = RedisMutex(conn, transport=transport, blocking=False, **LONG)
    guard = mutex.acquire(key)
    with pytest.raises(MutexLockError, match="held by someone else"):
        mutex.get_or_compute(key, never)
    guard.release()


def test_server_without_scripts_is_refused(own_server, key, transport):
    server = own_server("--rename-command", "EVAL", "", "--rename-command", "EVALSHA", "")
    with pytest.raises(MutexConfigError, match="get_or_compute needs scripts"):
        RedisMutex(server.client(), transport=transport).get_or_compute(key, never)


def test_cancelled_tasks_disturb_nobody(server, conn, key, transport):
    computed = []

    async def compute():
        computed.append(1)
        return BINARY

    async def main():
        client = redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=1, decode_responses=True)
        mutex = aio.RedisMutex(client, transport=transport, **LONG)
        stuck = []
        for holds in (lambda: conn.exists(key), lambda: queued(conn, key)):
            stuck.append(asyncio.ensure_future(mutex.get_or_compute(key, asyncio.Event().wait)))
            await eventually_async(holds)
        calls = asyncio.gather(*(mutex.get_or_compute(key, compute, ttl=600) for _ in range(10)))
        for task in reversed(stuck):
            await eventually_async(lambda: queued(conn, key))
            task.cancel()
            await asyncio.wait([task])
        assert await asyncio.wait_for(calls, PATIENCE) == [BINARY] * 10
        await eventually_async(lambda: not leftovers(conn, key))
        await end_other_tasks()
        await client.connection_pool.disconnect()

    asyncio.run(main())
    assert computed == [1]


def test_decorator_stores_json_for_each_key(server, conn, key, transport):
    calls = []

    @single_flight(conn, lambda user: f"{key}:{user}", ttl=600, transport=transport, **PATIENT)
    def profile(user):
        calls.append(user)
        return {"id": user, "tags": ("é", None)}

    @single_flight(server.url, lambda user: f"{key}:{user}", **PATIENT)
    async def same_profile(user):
        return "computed by the coroutine"

    assert [profile(user) for user in (1, 1, 2)] == [{"id": user, "tags": ["é", None]} for user in (1, 1, 2)]
    assert calls == [1, 2]
    assert conn.get(f"redismutex:{{{key}:1}}:result").endswith(rb'{"id": 1, "tags": ["\u00e9", null]}')
    assert asyncio.run(same_profile(1)) == profile(1)
    assert asyncio.run(same_profile(3)) == "computed by the coroutine"


def test_decorator_takes_another_serializer(conn, key):
    with pytest.raises(TypeError, match="JSON serializable"):
        single_flight(conn, key)(lambda: {1, 2})()
    assert single_flight(conn, key, serializer=marshal, **PATIENT)(lambda: {1, 2})() == {1, 2}
    with pytest.raises(TypeError, match="dumps and loads"):
        single_flight(conn, key, serializer="json")


def test_coroutine_function_is_referred_to_the_asyncio_mutex(conn, key):
    async def compute():
        return b"late"

    with pytest.raises(TypeError, match=r"redismutex\.aio"):
        RedisMutex(conn, **LONG).get_or_compute(key, compute)


# The error goes to standard output, because the log's thread writes to standard error at any time.
STALLED = """
import os, signal, sys
from redismutex import LockLost, RedisMutex
mutex = RedisMutex(sys.argv[1], expiry=2, renew=True)
try:
    mutex.get_or_compute(sys.argv[2], lambda: os.kill(os.getpid(), signal.SIGSTOP) or b"stale", ttl=60)
except LockLost as error:
    print(error)
"""


@pytest.mark.timed
@unix_only
def test_stalled_caller_stores_nothing_and_learns_why(server, conn, key):
    with subprocess.Popen(
        [sys.executable, "-c", STALLED, server.url, key], stdout=subprocess.PIPE, text=True
    ) as child:
        try:
            os.waitpid(child.pid, os.WUNTRACED)
            assert RedisMutex(server.url, **LONG).get_or_compute(key, lambda: b"fresh", ttl=60) == b"fresh"
        finally:
            child.send_signal(signal.SIGCONT)
        error = child.communicate(timeout=PATIENCE)[0]
    # On a loaded machine, the signal may interrupt a renewal, whose failure is then the cause.
    assert "stalled" in error or "could not be renewed" in error
    assert RedisMutex(server.url, **LONG).get_or_compute(key, never) == b"fresh"
