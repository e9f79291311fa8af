"""An outage is logged once, however the server words its errors, and its end only when it ends."""

from __future__ import annotations

import asyncio
import logging

import pytest
import redis.asyncio

import redismutex
from redismutex import aio
from redismutex._mutex import inner
from redismutex._runtime import wait_log
from support.clusters import NODE_OPTIONS, cluster_command, form_cluster, is_ready
from support.waiting import done, end_other_tasks, eventually

LOCKS = 30


def test_redirects_of_many_slots_are_one_outage(own_server, caplog):
    owner, successor = (own_server(*NODE_OPTIONS) for _ in range(2))
    form_cluster([owner])
    cluster_command(successor, "MEET", owner.host, owner.port)
    eventually(lambda: is_ready(successor))
    # With a lower epoch, the successor would lose its slots again, and become a replica.
    assert cluster_command(successor, "BUMPEPOCH").startswith(b"BUMPED")
    # With this scheme, the client follows no redirect.
    mutex = redismutex.RedisMutex(owner.url.replace("/1?", "/0?"), expiry=9, renew=True)
    guards = [mutex.acquire(f"moved:{number}") for number in range(LOCKS)]
    with caplog.at_level(logging.WARNING, "redismutex"):
        for guard in guards:
            slot = cluster_command(owner, "KEYSLOT", guard.key)
            cluster_command(successor, "SETSLOT", slot, "NODE", cluster_command(successor, "MYID"))
        # The losses come after all failures in the log.
        eventually(lambda: sum("lost" in line and "could not renew" not in line for line in ours(caplog)) >= LOCKS)
    for guard in guards:
        guard.leak()
    redirects = [line for line in ours(caplog) if "MOVED" in line]
    assert redirects
    assert sum("could not renew" in line for line in redirects) <= 1


@pytest.mark.timed
@pytest.mark.parametrize("runtime", ["blocking", "asyncio"])
async def test_wait_for_several_keys_that_times_out_is_no_recovery(
    own_server, caplog, monkeypatch, transport, runtime
):
    monkeypatch.setattr(wait_log, "_POLL_SECONDS", 0.05)
    monkeypatch.setattr(inner, "LONG_BLOCK_SECONDS", 0)
    server = own_server()
    server.kill()
    library, kind = (redis, redismutex.RedisMutex) if runtime == "blocking" else (redis.asyncio, aio.RedisMutex)
    # The native transport first tries all keys at once, and logs nothing meanwhile.
    block_time = 3 if transport == "native" else 0.5
    mutex = kind(library.from_url(server.url, retry=None), transport=transport, block_time=block_time)
    with pytest.raises(redismutex.MutexUnavailableError):
        await done(mutex.acquire_all(["a", "b", "c"]))
    await asyncio.sleep(wait_log._GRACE_SECONDS + 0.2)
    await end_other_tasks()
    assert not [line for line in caplog.messages if "available again" in line]


class Waiter:
    lock = ("redis://server", b"k")

    def __init__(self):
        self.log = wait_log.WaitLog()
        self.log.set_fault(self, self.lock, "refused")

    def logs_recovery(self, caplog):
        for _ in range(3):
            self.log._poll()
        return any("available again" in line for line in caplog.messages)


@pytest.mark.parametrize("fails", [False, True])
def test_poll_between_the_end_of_a_fault_and_the_error_of_its_wait_is_no_recovery(caplog, fails):
    waiter = Waiter()
    waiter.log._poll()
    waiter.log.clear_fault(waiter)
    waiter.log._poll()
    if fails:
        waiter.log.failed([waiter.lock])
    assert waiter.logs_recovery(caplog) is not fails


def test_wait_that_fails_during_a_poll_is_no_recovery(caplog):
    waiter = Waiter()
    found = waiter.log.current()
    waiter.log.clear_fault(waiter)
    waiter.log.failed([waiter.lock])
    waiter.log._log_changes(found)
    assert not waiter.logs_recovery(caplog)


def ours(caplog):
    return [line for line in caplog.messages if '"moved:' in line]
