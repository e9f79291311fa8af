"""Locks on a server that is also a full cache, or that has no room for more clients.

Each warning is logged once for each process, so most of these programs have their own.
"""

from __future__ import annotations

import logging
import os
import re
import sys
import time
from pathlib import Path

import pytest
import redis

import redismutex
from support.clusters import NODE_OPTIONS, form_cluster
from support.django_project import Project
from support.documents import example
from support.host import ROOT, unix_only
from support.processes import run_program, run_script
from support.servers import port_of
from support.waiting import LONG_LEASE, PATIENCE, eventually

pytestmark = unix_only

COMMAND_LINE = Path(sys.executable).with_name("redismutex")
WARNING = "it can evict a held lock"
PAGE = b"x" * 16_000
#: A full cache has room for this many pages.
PAGES = 250
LOG_NAMES = 'import logging; logging.basicConfig(format="%(name)s %(levelname)s %(message)s")\n'
LOCKS = {
    "threads": """
import sys, redismutex
urls = sys.argv[1:] if sys.argv[2:] else sys.argv[1]
for key in "abcdef":
    with redismutex.RedisMutex(urls, expiry=60, block_time=30).acquire(key):
        pass
""",
    "asyncio": """
import asyncio, sys
from redismutex import aio
async def main():
    async with aio.RedisMutex(sys.argv[1], expiry=60).acquire("a"):
        pass
for _ in range(3):
    asyncio.run(main())
""",
    "Lock": """
import sys, redis, redismutex
for _ in range(3):
    with redis.from_url(sys.argv[1]).lock("a", lock_class=redismutex.Lock):
        pass
""",
}
LOCKS["gevent"] = LOCKS["threads"]


def make_cache(admin, policy="volatile-lru"):
    admin.config_set("maxmemory-policy", policy)
    admin.config_set("maxmemory", admin.info("memory")["used_memory"] + PAGES * (len(PAGE) + 500))


def log_of(program, *urls):
    ran = run_script(program, *urls, timeout=4 * PATIENCE)
    assert ran.returncode == 0, ran.stderr
    return ran.stderr.splitlines()


def warned_servers(*urls):
    lines = log_of(LOG_NAMES + LOCKS["threads"], *urls)
    return [line.split()[2] for line in lines if WARNING in line]


@pytest.fixture
def cache(own_server):
    server = own_server()
    make_cache(server.admin())
    return server


@pytest.mark.parametrize("interface", LOCKS)
def test_process_warns_once_of_a_server_that_evicts(cache, interface):
    patches = "import gevent.monkey; gevent.monkey.patch_all()\n" if interface == "gevent" else ""
    [line] = log_of(patches + LOG_NAMES + LOCKS[interface], cache.url)
    assert line.startswith(f"redismutex.eviction WARNING redis://127.0.0.1:{cache.port}/1: ")
    assert "two holders" in line and "maxmemory-policy noeviction" in line


def test_primary_of_sentinels_is_warned_of(sentinel):
    port, primary = sentinel
    make_cache(primary, "allkeys-lfu")
    assert len(warned_servers(f"redis+sentinel://127.0.0.1:{port}/it?socket_timeout={PATIENCE}")) == 1


@pytest.mark.parametrize("topology", ["cluster", "quorum"])
def test_only_the_nodes_that_evict_are_warned_of(own_server, topology):
    nodes = [own_server(*(NODE_OPTIONS if topology == "cluster" else ())) for _ in range(3)]
    urls = [node.url for node in nodes]
    if topology == "cluster":
        form_cluster(nodes)
        urls = [f"redis+cluster://127.0.0.1:{nodes[2].port}?socket_timeout={PATIENCE}"]
    # A quorum may never read its slowest node's replies, so all of its nodes evict.
    evicting = nodes[:2] if topology == "cluster" else nodes
    for node in evicting:
        make_cache(node.admin())
    ports = [int(re.search(r"127.0.0.1:(\d+)", server)[1]) for server in warned_servers(*urls)]
    assert len(ports) == len(set(ports)) >= 2
    assert set(ports) <= {node.port for node in evicting}


@pytest.mark.parametrize(("policy", "limit"), [("noeviction", "100mb"), ("allkeys-lru", "0")])
def test_server_that_evicts_nothing_causes_no_line(own_server, policy, limit):
    server = own_server("--maxmemory-policy", policy, "--maxmemory", limit)
    assert log_of(LOCKS["threads"], server.url) == []


def test_grant_at_once_has_accepted_the_risk(cache):
    assert log_of(LOCKS["threads"], cache.url_with(after_failover="grant_at_once")) == []


def test_user_who_may_not_read_the_memory_section_locks_in_silence(cache):
    sections = [f"+info|{name}" for name in ("server", "replication", "persistence", "stats")]
    cache.admin().execute_command("ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-info", *sections)
    assert log_of(LOCKS["threads"], cache.url.replace("//", "//app:secret@")) == []
    assert any(entry["object"].startswith("info") for entry in cache.admin().acl_log())


def test_manual_silences_only_that_warning(cache):
    program = example("operations/incidents.md", "Eviction") + LOCKS["threads"]
    program += 'logging.getLogger("redismutex").warning("another")'
    assert log_of(program, cache.url) == ["another"]


def test_commands_that_cron_runs_stay_silent(cache, tmp_path):
    ran = run_program([COMMAND_LINE, "run", "job", "--", "true"], env={**os.environ, "REDISMUTEX_URL": cache.url})
    assert (ran.returncode, ran.stderr) == (0, "")
    assert Project(tmp_path, cache.url).run("with_redismutex", "job", "job", "0") == (0, "works\n", "")


def turn_over(admin, each_minute):
    """Replaces all pages of the cache twice. Redis counts a key's idle time in whole seconds."""
    for _ in range(4):
        time.sleep(1.05)
        each_minute()
        with admin.pipeline(transaction=False) as pipe:
            for _ in range(PAGES // 2):
                pipe.set(os.urandom(8), PAGE, ex=3600)
            pipe.execute(raise_on_error=False)


@pytest.fixture
def cache_of_sentinels(sentinel):
    """The URL and the primary of a cache, and a mutex that has used it once."""
    port, primary = sentinel
    url = f"redis+sentinel://127.0.0.1:{port}/it?socket_timeout={PATIENCE}"
    # With more samples, Redis finds the oldest key, as it does over hours.
    primary.config_set("maxmemory-samples", 64)
    make_cache(primary)
    mutex = redismutex.RedisMutex(url, expiry=LONG_LEASE)
    mutex.acquire("rare").release()
    return url, primary, mutex


def test_pause_of_a_rare_job_names_eviction_even_after_a_flush(cache_of_sentinels):
    _, primary, mutex = cache_of_sentinels
    redis.StrictRedis(port=port_of(primary), db=5).flushdb()
    eventually(lambda: turn_over(primary, lambda: None) or not primary.exists("redismutex:{0}:era"), 4 * PATIENCE)
    with pytest.raises(redismutex.MutexPausedError, match=r"evicts keys .* maxmemory-policy noeviction"):
        mutex.try_acquire("rare")


def test_crontab_of_the_manual_keeps_a_rare_job_running_and_mails_nothing(cache_of_sentinels, own_server):
    url, primary, mutex = cache_of_sentinels
    [command] = re.findall(r"^\* \* \* \* \* +(.*)$", (ROOT / "docs/operations/incidents.md").read_text(), re.M)

    def cron(url):
        line = command.replace("/usr/local/bin/redismutex", str(COMMAND_LINE))
        ran = run_program(["sh", "-c", line], env={**os.environ, "REDISMUTEX_URL": url})
        assert ran.stdout + ran.stderr == ""

    turn_over(primary, lambda: cron(url))
    assert primary.info("stats")["evicted_keys"] > 0
    mutex.try_acquire("rare").release()
    down = own_server()
    down.kill()
    cron(down.url)


@pytest.mark.timed
def test_holder_with_one_connection_warns_once(own_server, caplog):
    server = own_server()
    admin = server.admin()
    admin.config_set("maxclients", 2)
    mutex = redismutex.RedisMutex(server.url, expiry=4, block_time=4, renew=True)
    with caplog.at_level(logging.WARNING, "redismutex"), mutex.acquire("a") as guard, mutex.acquire("b"):
        eventually(lambda: admin.info("stats")["rejected_connections"] >= 8)
        time.sleep(3)
        assert guard.is_valid()
    lines = [line for line in caplog.messages if re.search(r'lock "[ab]"', line)]
    assert 1 <= len(lines) <= 2, lines
    assert "maxclients" in lines[0]


def test_lock_at_maxclients_says_that_it_needs_connections_of_its_own(own_server):
    client = own_server().client()
    client.config_set("maxclients", 1)
    with pytest.raises(redis.ConnectionError, match="connections of its own: raise the server's maxclients"):
        client.lock("a", timeout=5, lock_class=redismutex.Lock).acquire(blocking=False)
