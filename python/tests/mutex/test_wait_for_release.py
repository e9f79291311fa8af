"""`wait_for_release=False`: a lock costs one round trip."""

import asyncio

import pytest

from redismutex import LockLost, MutexConfigError, RedisMutex, aio
from redismutex.decorators import with_redismutex
from support.host import unix_only
from support.processes import run_script
from support.relay import Relay
from support.waiting import LIMITS, PATIENT, eventually

SETTINGS = {**PATIENT, "wait_for_release": False}


@pytest.fixture
def proxy(server):
    # The server must know the scripts of shares, or their release would have to be sent again.
    RedisMutex(server.url, shared=True, **PATIENT).acquire("wait_for_release").release()
    with Relay(server.port) as proxy:
        yield proxy


@pytest.mark.parametrize(
    "acquire",
    [
        lambda mutex, key: mutex.acquire(key),
        lambda mutex, key: mutex.acquire_lock(key),
        lambda mutex, key: mutex.acquire(key, shared=True),
        lambda mutex, key: mutex.acquire_all([key, f"{key}:2"]),
    ],
)
def test_a_release_returns_while_its_reply_is_held_back(proxy, conn, key, acquire):
    def released():
        return not conn.exists(key, f"{key}:2")

    async def main():
        held = await acquire(aio.RedisMutex(proxy.url, **SETTINGS), key)
        proxy.replies_pass.clear()
        await held.release()
        eventually(released)
        proxy.replies_pass.set()

    held = acquire(RedisMutex(proxy.url, **SETTINGS), key)
    proxy.replies_pass.clear()
    # A release that waited would raise after two seconds.
    held.release()
    eventually(released)
    proxy.replies_pass.set()
    asyncio.run(main())


def test_only_a_release_that_waits_finds_a_deleted_key(conn, key):
    async def rob_async():
        return conn.delete(key)

    def rob():
        return conn.delete(key)

    assert with_redismutex(conn, key, **SETTINGS)(rob)() == 1
    assert asyncio.run(with_redismutex(conn, key, **SETTINGS)(rob_async)()) == 1
    with pytest.raises(LockLost):
        with_redismutex(conn, key, transport="client", **SETTINGS)(rob)()
    with pytest.raises(LockLost), RedisMutex(conn, **SETTINGS).once(key, 3600):
        rob()
    with pytest.raises(LockLost):
        RedisMutex(conn, **SETTINGS).get_or_compute(key, lambda: bytes(rob()))


def test_a_known_loss_is_raised(conn, key):
    guard = RedisMutex(conn, **SETTINGS).acquire(key)
    conn.delete(key)
    with pytest.raises(LockLost):
        guard.extend(60)
    with pytest.raises(LockLost):
        guard.release()


def test_the_next_acquire_waits_for_a_release_that_is_sent_again(quiet_conn, key):
    mutex = RedisMutex(quiet_conn, **SETTINGS)

    async def try_on_another_connection():
        return await aio.RedisMutex(quiet_conn).try_acquire(key)

    for try_acquire in (lambda: mutex.try_acquire(key), lambda: asyncio.run(try_on_another_connection())):
        with mutex.acquire(key):
            quiet_conn.script_flush()
        guard = try_acquire()
        assert guard is not None
        mutex.release_by_token(key, guard.value)


EXIT = (
    LIMITS
    + """
import ctypes, os, sys, time, warnings, redis, redismutex
url, key, forks = sys.argv[1:]
mutex = redismutex.RedisMutex(url, wait_for_release=False, **PATIENT)
# Leak the mutex, because dropping it would also wait for the release.
ctypes.pythonapi.Py_IncRef(ctypes.py_object(mutex))
# The first release wakes the watchdog, which then sleeps through the second one.
mutex.acquire(key).release()
time.sleep(0.02)
with mutex.acquire(key):
    redis.Redis.from_url(url).script_flush()
if forks == "True":
    warnings.simplefilter("ignore", DeprecationWarning)
    if os.fork() == 0:
        sys.exit()
    assert os.wait()[1] == 0
"""
)


@pytest.mark.parametrize("forks", [False, pytest.param(True, marks=unix_only)])
def test_exit_flushes_a_release_that_is_sent_again(quiet_server, quiet_conn, key, forks):
    done = run_script(EXIT, quiet_server.url, key, str(forks))
    assert done.returncode == 0, done.stderr
    assert not quiet_conn.exists(key)
    # One script declares the lease, and the other is the release, which the child has not repeated.
    assert quiet_conn.info("commandstats")["cmdstat_eval"]["calls"] == 2


@pytest.mark.parametrize("kind", [RedisMutex, aio.RedisMutex, with_redismutex])
def test_the_setting_is_a_bool(conn, kind):
    with pytest.raises(MutexConfigError, match="wait_for_release is True or False"):
        kind(conn, wait_for_release="maybe")
