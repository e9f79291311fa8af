"""An outage is logged once, even if the server words its error differently for each lock."""

from __future__ import annotations

import logging

import redismutex
from support.clusters import NODE_OPTIONS, cluster_command, form_cluster, is_ready
from support.waiting import eventually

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


def ours(caplog):
    return [line for line in caplog.messages if '"moved:' in line]
