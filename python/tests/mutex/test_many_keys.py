"""Many short-lived keys, such as one for each order: what they cost the server and the tools after
their release."""

import contextlib
import subprocess
import time

import httpx
import pytest
import redis

from redismutex import Lock, RedisMutex
from support.host import unix_only
from support.locks import queued, requests
from support.processes import run_program
from support.relay import Relay
from support.servers import free_port
from support.waiting import PATIENCE, eventually


def record_ttl(conn, key):
    return conn.ttl(f"redismutex:{{{key}}}:grant")


@pytest.mark.slow
@pytest.mark.parametrize("lease", [60, 3600])
@pytest.mark.parametrize("is_lock", [False, True])
def test_client_with_many_locks_keeps_their_records_for_a_minute(quiet_conn, transport, is_lock, lease):
    for key in map(str, range(501)):
        lock = Lock(quiet_conn, key, lease, transport=transport)
        with lock if is_lock else RedisMutex(quiet_conn, expiry=lease, transport=transport).acquire(key):
            pass
    assert 0 < record_ttl(quiet_conn, 500) <= 120 and record_ttl(quiet_conn, 498) > 500
    if lease == 60 and not is_lock:
        assert quiet_conn.info("commandstats").get("cmdstat_pexpire", {"calls": 0})["calls"] < 10


@pytest.mark.parametrize("setting", ["fence_retention", "longest_lease"])
def test_many_locks_do_not_undercut_a_setting(quiet_conn, setting):
    mutex = RedisMutex(quiet_conn, expiry=60, **{setting: 400})
    mutex.acquire_all(range(500)).release()
    mutex.acquire("next").release()
    assert 300 < record_ttl(quiet_conn, "next") <= 460


@pytest.mark.parametrize("limit", [None, 1])
def test_former_holder_leaves_the_record_of_its_successor(conn, key, limit):
    former = Lock(conn, key, 60, fence_retention=60, limit=limit)
    assert former.acquire() and conn.delete(key)
    with Lock(conn, key, 3600), pytest.raises(redis.exceptions.LockNotOwnedError):
        try:
            former.reacquire()
        finally:
            assert record_ttl(conn, key) > 3600


def release_orders(conn, count):
    script = (
        "for i = 1, ARGV[1] do redis.call('SET', string.format('redismutex:{order:%036d}:grant', i), '1 0 ') end"
    )
    conn.eval(script, 0, count)


@contextlib.contextmanager
def running(*words):
    with subprocess.Popen(["redismutex", *words], stderr=subprocess.DEVNULL) as tool:
        try:
            yield tool
        finally:
            tool.terminate()


@pytest.mark.slow
@unix_only
def test_exporter_checks_released_locks_within_a_budget(quiet_server, quiet_conn):
    release_orders(quiet_conn, 20_000)
    address, mutex = f"127.0.0.1:{free_port()}", RedisMutex(quiet_conn, expiry=600)

    def shows(prefix, count):
        with contextlib.suppress(httpx.TransportError):
            # To verify, each call would load all root certificates, even without TLS.
            text = httpx.get(f"http://{address}/metrics", trust_env=False, verify=False).text
            return f'redismutex_locks_held{{prefix="{prefix}"}} {count}' in text

    guard = mutex.acquire("job")
    with running("exporter", "--listen", address, "--url", quiet_server.url):
        eventually(lambda: shows("job", 1))
        quiet_conn.config_resetstat()
        guard.release()
        eventually(lambda: shows("job", 0))
        with mutex.acquire("job"), mutex.acquire("new"):
            eventually(lambda: shows("job", 1) and shows("new", 1))
        assert quiet_conn.info("stats")["keyspace_misses"] < 19_000
        with mutex.acquire(f"order:{5000:036}"):
            eventually(lambda: shows("order", 1), 3 * PATIENCE)


@unix_only
@pytest.mark.timed
def test_ls_lists_many_records_over_a_slow_link(quiet_server, quiet_conn):
    release_orders(quiet_conn, 60_000)
    RedisMutex(quiet_conn, expiry=600).acquire("job").leak()
    with Relay(quiet_server.port, bytes_per_second=625_000) as relay:
        ran = run_program(["redismutex", "ls", "--url", relay.url], 3 * PATIENCE)
    assert ran.returncode == 0 and "job" in ran.stdout, ran.stderr


@unix_only
def test_standby_without_a_terminal_does_not_poll(quiet_server, quiet_conn):
    RedisMutex(quiet_conn, expiry=600).acquire("job").leak()
    with running("lead", "--url", quiet_server.url, "job", "true") as standby:
        eventually(lambda: queued(quiet_conn, "job"))
        before = requests(quiet_conn)
        time.sleep(10)
        assert requests(quiet_conn) - before < 7
        assert standby.poll() is None, "a standby that has ended sends nothing either"
