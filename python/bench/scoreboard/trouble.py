"""The scoreboard's cases of ordinary trouble, in which a plain lock may do better than ours."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from urllib.parse import urlencode

import cases
import redis
from cases import Outcome, Testbed

from support.servers import knows, running_sentinel
from support.tls import Encrypted
from support.waiting import eventually


def slow_link(testbed: Testbed) -> Outcome:
    """The first try of a free lock succeeds over a link with a round trip of 300 ms"""
    proxy = testbed.proxy()
    proxy.round_trip = 0.3
    holder = testbed.holder(20, 0, url=proxy.url)
    holder.go()
    said = holder.says(30)
    return said == "got", f"acquire says: {said}"


def forgotten_connection(testbed: Testbed) -> Outcome:
    """A release succeeds after a NAT has forgotten the open connections"""
    proxy = testbed.proxy()
    holder = testbed.held(60, url=proxy.url)
    proxy.forget_connections()
    begun = time.monotonic()
    holder.go()
    said = holder.says(20)
    took = time.monotonic() - begun
    return said == "released" and testbed.is_free(2), f"release says after {took:.0f} s: {said or 'nothing'}"


def proxy_outage(testbed: Testbed) -> Outcome:
    """An acquire that may wait outlasts a proxy that answers for two seconds that its server has timed out"""
    first, proxy = testbed.held(20), testbed.proxy()
    waiter = testbed.holder(20, 15, url=proxy.url)
    proxy.error = b"-ERR Connection timed out\r\n"
    waiter.go()
    time.sleep(2)
    proxy.error = b""
    first.go()
    said = waiter.says(20)
    return said == "got", f"acquire says: {said}"


def _stall(testbed: Testbed, seconds: float) -> Outcome:
    testbed.held(None, None)
    testbed.server.signal("SIGSTOP")
    time.sleep(seconds)
    testbed.server.signal("SIGCONT")
    is_taken = testbed.is_taken()
    return is_taken, "it is still held" if is_taken else "it is free while its holder works"


def short_stall(testbed: Testbed) -> Outcome:
    """A lock that is taken with the defaults is still held after the server has stalled for 9 s"""
    return _stall(testbed, 9)


def long_stall(testbed: Testbed) -> Outcome:
    """A lock that is taken with the defaults is still held after the server has stalled for 40 s"""
    return _stall(testbed, 40)


def deleted_key(testbed: Testbed) -> Outcome:
    """A waiter gets the lock within two seconds after another program has deleted its key"""
    testbed.held(30, 1)
    waiter = testbed.holder(30, 20)
    waiter.go()
    time.sleep(1)
    testbed.admin.delete(testbed.lock())
    deleted = time.monotonic()
    said = waiter.says(25)
    took = time.monotonic() - deleted
    return said == "got" and took <= cases.SLACK, f"acquire says after {took:.1f} s: {said or 'nothing'}"


def _try_again_after(testbed: Testbed, url: str, trouble: Callable[[], object]) -> Outcome:
    holder = testbed.holder(20, 0, "again", url=url)
    holder.go()
    said = holder.says()
    assert said == "released", said
    trouble()
    holder.go()
    said = holder.says(20)
    return said == "got", f"acquire says: {said}"


def clean_restart(testbed: Testbed) -> Outcome:
    """A try for a free lock succeeds after a clean restart of the server, if need be after seconds"""

    def restart() -> None:
        testbed.admin.save()
        testbed.server.signal("SIGTERM")
        testbed.server.process.wait()
        testbed.server.start()

    return _try_again_after(testbed, testbed.server.url, restart)


def flush_under_sentinel(testbed: Testbed) -> Outcome:
    """A running process gets a free lock at once after `FLUSHDB` under Sentinel"""
    with running_sentinel(f"sentinel monitor it 127.0.0.1 {testbed.server.port} 1") as port:
        eventually(lambda: knows(redis.Sentinel([("127.0.0.1", port)])))
        return _try_again_after(testbed, f"sentinel://127.0.0.1:{port}", testbed.admin.flushdb)


def full_cache(testbed: Testbed) -> Outcome:
    """A lock that is taken with the defaults is still held after a queue has filled a server with `volatile-lru`"""
    testbed.held(None, None)
    admin, megabyte = testbed.admin, 2**20
    admin.config_set("maxmemory-policy", "volatile-lru")
    admin.config_set("maxmemory", admin.info("memory")["used_memory"] + 2 * megabyte)
    with admin.pipeline(transaction=False) as pipe:
        for _ in range(256):
            pipe.rpush("queue", bytes(megabyte // 64))
        pipe.delete("queue").execute(raise_on_error=False)
    is_taken = testbed.is_taken()
    return is_taken, "it is still held" if is_taken else "it was evicted while its holder works"


def new_object_over_tls(testbed: Testbed) -> Outcome:
    """A new lock object for each call, on one client with TLS, costs less than 5 ms of CPU"""
    encrypted = Encrypted(testbed.server, Path(testbed.server.dir))
    try:
        url = f"rediss://127.0.0.1:{encrypted.port}/1?{urlencode(encrypted.files())}"
        holder = testbed.holder(20, 5, "many", url=url)
        holder.go()
        said = holder.says(60) or "nothing"
        return said.endswith(" ms") and float(said.split()[0]) < 5, said
    finally:
        encrypted.end()


CASES: list[Callable[[Testbed], Outcome]] = [
    slow_link,
    forgotten_connection,
    proxy_outage,
    short_stall,
    long_stall,
    deleted_key,
    clean_restart,
    flush_under_sentinel,
    full_cache,
    new_object_over_tls,
]

#: Why redismutex does what it does, for each case in which it may say "no".
REASONS = {
    "error_after_loss": "`Lock` raises what redis-py raises, since programs catch that. Pass "
    "`raise_on_release_error=False`.",
    "proxy_outage": "As in redis-py, `Lock` raises if its first request meets an outage, so that a call without "
    "`blocking_timeout` does not hang. A waiter that has queued goes on.",
    "killed_waiter": "A release hands the lock to the first waiter for a whole lease, which is 30 s for a `Lock` "
    "without `timeout`. A shorter `expiry` shortens this delay.",
    "short_stall": "`RedisMutex` keeps the lease of 7 s that 1.0.0 had. "
    "[Size the lease](../concepts/leases.md#how-long-an-outage-a-holder-survives) for your longest stall.",
    "long_stall": "A server cannot tell a dead holder from one that it has not heard. A lock without an expiry "
    "survives any stall, and stays for ever when its holder dies. "
    "[Size the lease](../concepts/leases.md#how-long-an-outage-a-holder-survives) for your longest stall.",
    "deleted_key": "The waiters of `RedisMutex` are silent until a message comes or the lease ends. Release with "
    "`redismutex release --force`, or use `Lock`, whose first waiter polls.",
    "clean_restart": "A client cannot tell whether the restart has lost locks, so new locks are "
    "[paused](../concepts/pause.md) for one lease. A call with the default wait outlasts that.",
    "flush_under_sentinel": "The flush has also deleted locks whose holders still work, so new locks are "
    "[blocked](../concepts/pause.md). `after_failover=grant_at_once` gives up that protection.",
    "full_cache": "That policy [evicts](../operations/incidents.md#eviction) only keys with an expiry, and ours "
    "always have one. Keep locks on a server with `noeviction`.",
}
