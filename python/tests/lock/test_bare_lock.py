"""Nothing restores a timed `Lock` outside a block. But its process returns to a restarted server,
begins the pause there, and warns if the lock outlasts that."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import subprocess
import sys
import time

import pytest
import redis

from redismutex import Lock, aio
from support.host import unix_only
from support.processes import end, run_script
from support.runtimes import PATCH
from support.servers import port_of
from support.waiting import LIMITS, LONG_LEASE, PATIENCE, done, eventually, eventually_async

HALF_AN_HOUR = 1800
both_classes = pytest.mark.parametrize("kind", [Lock, aio.Lock], ids=["threads", "asyncio"])


def doubts(caplog):
    return [record.message for record in caplog.records if "may be lost" in record.message]


def restart_empty(*servers):
    for server in servers:
        server.kill()
    for server in servers:
        server.start()


def has_pause(server):
    """The server has restarted empty, and nothing else has written to it."""
    return bool(redis.Redis("127.0.0.1", server.port).info("keyspace"))


@contextlib.asynccontextmanager
async def block_of(lock):
    if isinstance(lock, aio.Lock):
        async with lock:
            yield
    else:
        with lock:
            yield


@pytest.fixture
def restarted_quorum(own_server):
    servers = [own_server() for _ in range(3)]
    return [server.url for server in servers], servers


@pytest.fixture
def restarted_sentinel(sentinel, own_servers):
    port, primary = sentinel
    return f"redis+sentinel://127.0.0.1:{port}/it/0", [own_servers[port_of(primary)]]


@pytest.fixture
def restarted_cluster(cluster, own_servers):
    return f"redis+cluster://127.0.0.1:{port_of(cluster)}", [own_servers[port_of(cluster)]]


@pytest.mark.timed
@pytest.mark.parametrize("topology", ["sentinel", "cluster", "quorum"])
def test_holder_begins_the_pause_before_a_new_client_comes(topology, request, caplog):
    url, servers = request.getfixturevalue(f"restarted_{topology}")
    lock, long_lock = Lock(url, "{a}", timeout=60), Lock(url, "{a}long", timeout=HALF_AN_HOUR)
    assert lock.acquire() and long_lock.acquire()
    restart_empty(*servers)
    # The new client comes after 6 s, or as soon as the holder has begun the pause.
    until = time.monotonic() + 6
    while time.monotonic() < until and not all(map(has_pause, servers)):
        time.sleep(0.05)
    script = f"""{LIMITS}
import redismutex
try:
    redismutex.RedisMutex({url!r}, reply_timeout=PATIENCE).acquire("{{a}}", block_time=1)
except redismutex.MutexPausedError as error:
    print(error.retry_after)
"""
    rival = run_script(script)
    assert rival.returncode == 0, rival.stderr
    assert rival.stdout, "two holders"
    assert float(rival.stdout) > 10
    (doubt,) = eventually(lambda: doubts(caplog))
    assert doubt.startswith('lock "{a}long" may be lost')


@both_classes
@pytest.mark.parametrize("keeps_object", [True, False])
async def test_holder_warns_once_without_another_call(quiet_server, caplog, kind, keeps_object):
    # Of these, only the last two outlast the pause without being restored.
    locks = [kind(quiet_server.url, name, timeout) for name, timeout in [("a", 50), ("b", 1800), ("c", 1800)]]
    async with block_of(kind(quiet_server.url, "in a block", HALF_AN_HOUR)):
        for lock in locks:
            assert await done(lock.acquire())
        if not keeps_object:
            del lock, locks
            gc.collect()
        restart_empty(quiet_server)
        await eventually_async(lambda: doubts(caplog) and quiet_server.client().exists("in a block"))
        # The next check finds the same pause.
        quiet_server.client().client_kill_filter(_type="normal")
        await asyncio.sleep(0.5)
    (doubt,) = doubts(caplog)
    assert doubt.startswith('lock "b" may be lost, like 1 more of this process\'s locks: ')
    assert f":{quiet_server.port}" in doubt and "with block" in doubt and "extend" in doubt


@pytest.mark.timed
def test_holder_is_silent_beyond_longest_lease_and_then_still_warns(quiet_server, caplog):
    lock = Lock(quiet_server.url, "key", HALF_AN_HOUR, longest_lease=1)
    assert lock.acquire()
    time.sleep(1.5)
    assert not caplog.records
    assert lock.owned()
    restart_empty(quiet_server)
    eventually(lambda: doubts(caplog))


def test_holder_warns_after_a_failover(sentinel, sentinel_failover, own_servers, caplog):
    url, fail_over = sentinel_failover
    _, primary = sentinel
    lock = Lock(url, "key", HALF_AN_HOUR)
    assert lock.acquire()
    fail_over()
    # The Sentinel would close the holder's connection too, but only later.
    own_servers[port_of(primary)].kill()
    eventually(lambda: doubts(caplog))


@unix_only
def test_clean_restart_warns_too_although_the_lock_survives(own_server, caplog):
    server = own_server("--appendonly", "yes")
    lock = Lock(server.url, "key", HALF_AN_HOUR)
    assert lock.acquire()
    end(server.process)
    server.start()
    eventually(lambda: doubts(caplog))
    assert lock.owned()
    lock.release()


def test_released_lock_causes_no_warning(quiet_server, caplog):
    lock = Lock(quiet_server.url, "key", HALF_AN_HOUR)
    assert lock.acquire()
    # This holder begins the pause. Its lease is too short for a warning.
    assert Lock(quiet_server.url, "other", LONG_LEASE).acquire()
    lock.release()
    restart_empty(quiet_server)
    eventually(lambda: has_pause(quiet_server))
    assert not doubts(caplog)


@unix_only
def test_gevent_warns_too_and_does_not_wait_for_the_lock(quiet_server):
    pytest.importorskip("gevent")
    script = f"""{PATCH["gevent"]}
import gevent, logging, time, redismutex
records = []
logging.getLogger("redismutex").addFilter(records.append)
lock = redismutex.Lock({quiet_server.url!r}, "key", {HALF_AN_HOUR})
assert lock.acquire()
print("held", flush=True)
while not any("may be lost" in record.msg for record in records):
    time.sleep(0.01)
gevent.wait()
"""
    with subprocess.Popen([sys.executable, "-c", script], stdout=subprocess.PIPE) as holder:
        try:
            assert holder.stdout.readline() == b"held\n"
            restart_empty(quiet_server)
            assert holder.wait(PATIENCE) == 0
        finally:
            holder.kill()
