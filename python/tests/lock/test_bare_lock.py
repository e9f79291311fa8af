"""A timed `Lock` outside a block is restored while its object lives, if the server has forgotten it."""

from __future__ import annotations

import gc
import subprocess
import sys
import time
from functools import partial

import pytest
import redis

from redismutex import Lock, aio
from support.host import unix_only
from support.locks import has_lease
from support.processes import run_script
from support.runtimes import PATCH
from support.servers import port_of
from support.waiting import LIMITS, PATIENCE, done, eventually, eventually_async

HALF_AN_HOUR = 1800
both_classes = pytest.mark.parametrize("kind", [Lock, aio.Lock], ids=["threads", "asyncio"])


def restart_empty(*servers):
    for server in servers:
        server.kill()
    for server in servers:
        server.start()


def has_pause(server):
    """The server has restarted empty, and nothing else has written to it."""
    return bool(redis.Redis("127.0.0.1", server.port).info("keyspace"))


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
def test_holder_returns_before_a_new_client_comes(topology, request):
    url, servers = request.getfixturevalue(f"restarted_{topology}")
    lock = Lock(url, "{a}", timeout=HALF_AN_HOUR)
    assert lock.acquire()
    restart_empty(*servers)
    # The new client comes after 6 s, or as soon as the holder has begun the pause.
    until = time.monotonic() + 6
    while time.monotonic() < until and not all(map(has_pause, servers)):
        time.sleep(0.05)
    script = f"""{LIMITS}
import redismutex
try:
    redismutex.RedisMutex({url!r}, reply_timeout=PATIENCE).acquire("{{a}}", block_time=1)
except (redismutex.MutexPausedError, redismutex.BlockTimeExceedError):
    print("refused")
"""
    rival = run_script(script)
    assert rival.stdout == "refused\n", rival.stderr
    eventually(lock.owned)


@both_classes
@pytest.mark.parametrize("share", [{}, {"limit": 2}], ids=["whole", "permits"])
async def test_lock_is_restored_without_another_call(quiet_server, quiet_conn, kind, share):
    begin = time.monotonic()
    locks = [kind(quiet_server.url, "key", HALF_AN_HOUR, **share) for _ in range(share.get("limit", 1))]
    for lock in locks:
        assert await done(lock.acquire())
    restart_empty(quiet_server)
    await eventually_async(lambda: quiet_conn.exists("key"))
    assert has_lease(quiet_conn, "key", HALF_AN_HOUR, begin)
    if share:
        for token in (lock.local.token for lock in locks):
            await eventually_async(partial(quiet_conn.zscore, "redismutex:{key}:shares", token))
    for lock in locks:
        await done(lock.release())
    assert not quiet_conn.exists("key")


def test_lock_that_has_left_its_object_is_not_restored(quiet_server, quiet_conn):
    kept, released, named = (Lock(quiet_conn, key, HALF_AN_HOUR) for key in ("kept", "released", "named"))
    assert Lock(quiet_server.url, "dropped", HALF_AN_HOUR).acquire()
    assert named.acquire(token="for another process") and released.acquire() and kept.acquire()
    released.release()
    gc.collect()
    restart_empty(quiet_server)
    eventually(kept.owned)
    time.sleep(0.3)
    assert not quiet_conn.exists("dropped", "released", "named")


@pytest.mark.timed
def test_lock_that_was_seen_to_be_gone_is_not_restored(quiet_server, quiet_conn):
    kept, gone = (Lock(quiet_server.url, key, HALF_AN_HOUR, longest_lease=3) for key in ("kept", "gone"))
    assert gone.acquire() and kept.acquire()
    quiet_conn.delete("gone")
    time.sleep(2.5)
    restart_empty(quiet_server)
    eventually(kept.owned)
    time.sleep(0.3)
    assert not quiet_conn.exists("gone")


def test_lock_is_restored_after_a_failover(sentinel, sentinel_failover, own_servers):
    url, fail_over = sentinel_failover
    old = own_servers[port_of(sentinel[1])]
    (new,) = (server for server in own_servers.values() if server is not old)
    lock = Lock(url, "key", HALF_AN_HOUR)
    assert lock.acquire()
    fail_over()
    # As if the grant had never reached the replica.
    new.admin().delete("key", "redismutex:{key}:grant")
    # The Sentinel would close the holder's connection too, but only later.
    old.kill()
    eventually(lambda: new.admin().exists("key"))


@unix_only
def test_gevent_restores_too_and_does_not_wait_for_the_lock(quiet_server):
    pytest.importorskip("gevent")
    script = f"""{PATCH["gevent"]}
import gevent, sys, redismutex
lock = redismutex.Lock({quiet_server.url!r}, "key", {HALF_AN_HOUR})
assert lock.acquire()
print("held", flush=True)
sys.stdin.read()
gevent.wait()
"""
    with subprocess.Popen([sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        try:
            assert holder.stdout.readline() == b"held\n"
            restart_empty(quiet_server)
            eventually(lambda: quiet_server.client().exists("key"))
            holder.stdin.close()
            assert holder.wait(PATIENCE) == 0
        finally:
            holder.kill()
