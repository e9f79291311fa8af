"""How often a release is repeated while the server refuses it, and that none is left out."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from redismutex import Lock, MutexError, RedisMutex
from support.clusters import NODE_OPTIONS, cluster_command, form_cluster, is_ready
from support.servers import follows
from support.waiting import PATIENCE, eventually

HOUR = 3600
# Longer than the back-off during an outage, and shorter than the fourth one that doubles.
QUIET_SECONDS = 1.7


def set_rules(server, *rules):
    server.admin().execute_command("ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", *rules)


def app_client(server):
    return server.client(username="app", password="secret")


def refusals(server):
    errors = server.admin().info("errorstats")
    return sum(errors.get(f"errorstat_{code}", {"count": 0})["count"] for code in ("NOPERM", "CLUSTERDOWN"))


def slows_down(server):
    """Whether the server comes to refuse nothing for `QUIET_SECONDS`."""
    begun = changed = time.monotonic()
    count = refusals(server)
    assert count > 0
    while time.monotonic() - changed < QUIET_SECONDS:
        if changed - begun > PATIENCE:
            return False
        time.sleep(0.1)
        if (latest := refusals(server)) != count:
            count = latest
            changed = time.monotonic()
    return True


def fail_to_acquire(conn, transport, code):
    with pytest.raises(MutexError, match=code):
        Lock(conn, "key", timeout=HOUR, transport=transport).acquire(blocking=False)


def refuse_by_acl(server, transport):
    set_rules(server, "resetkeys")
    fail_to_acquire(app_client(server), transport, "NOPERM")
    return slows_down(server)


def refuse_by_cluster(node, transport):
    form_cluster([node])
    options = {"socket_timeout": PATIENCE, "require_full_coverage": False, "retry": Retry(NoBackoff(), 0)}
    conn = redis.RedisCluster(node.host, node.port, **options)
    # Otherwise the check of a new slot is refused, and the acquire is never sent.
    with Lock(conn, "key", timeout=HOUR, transport=transport):
        pass
    cluster_command(node, "DELSLOTS", 0)
    eventually(lambda: not is_ready(node))
    fail_to_acquire(conn, transport, "CLUSTERDOWN")
    return slows_down(node)


def test_releases_of_refused_calls_slow_down(own_server):
    """The cases run together, because each waits for seconds."""
    cases = {}
    with ThreadPoolExecutor(4) as pool:
        for transport in ("native", "client"):
            cases["ACL", transport] = pool.submit(refuse_by_acl, own_server(), transport)
            cases["cluster", transport] = pool.submit(refuse_by_cluster, own_server(*NODE_OPTIONS), transport)
    assert [name for name, case in cases.items() if not case.result()] == []


def test_denied_release_succeeds_soon_after_it_is_allowed(own_server, transport):
    server = own_server()
    set_rules(server)
    guard = RedisMutex(app_client(server), transport=transport, expiry=HOUR).acquire("key")
    set_rules(server, "resetkeys")
    with pytest.raises((MutexError, redis.RedisError)):
        guard.release()
    # By then, a back-off that doubles has reached 4 s.
    time.sleep(4.2)
    set_rules(server)
    allowed = time.monotonic()
    eventually(lambda: not server.client().exists("key"))
    assert time.monotonic() - allowed < 3


def test_grant_is_released_when_wait_is_denied(own_server):
    server = own_server()
    replica = own_server("--replicaof", server.host, str(server.port))
    server.admin().config_set("repl-diskless-sync-delay", 0)
    eventually(lambda: follows(replica.admin()))
    set_rules(server)
    url = server.url_with(acknowledged_by=1, longest_lease=1).replace("//", "//app:secret@")
    mutex = RedisMutex(url, expiry=HOUR, block_time=PATIENCE)
    with mutex.acquire("first"):
        pass
    set_rules(server, "-wait")
    with pytest.raises(MutexError, match="wait"):
        mutex.acquire("key")
    conn = server.client()
    assert conn.exists("redismutex:{key}:grant"), "the lock was granted"
    eventually(lambda: not conn.exists("key"))


def test_share_is_released_after_a_denial_inside_its_script(own_server, transport):
    server = own_server()
    conn = server.client()
    settings = {"transport": transport, "expiry": HOUR, "limit": 3}
    # A single holder has no set of shares.
    with RedisMutex(conn, **settings).acquire("key"), RedisMutex(conn, **settings).acquire("key"):
        shares = conn.zrange("redismutex:{key}:shares", 0, -1)
        set_rules(server, "-set")
        conn.config_resetstat()
        with pytest.raises(MutexError, match="script"):
            RedisMutex(app_client(server), **settings).acquire("key")
        assert conn.info("commandstats")["cmdstat_zadd"]["calls"] > 0, "the script wrote before the denial"
        eventually(lambda: conn.zrange("redismutex:{key}:shares", 0, -1) == shares)
