"""Joins private servers into a cluster, and changes their roles in it."""

from __future__ import annotations

import itertools
import time
from collections.abc import Sequence
from typing import Any, Callable

from support.servers import Server, follows, promoted
from support.waiting import eventually

Wait = Callable[[Callable[[], Any]], Any]

SLOT_COUNT = 16384
NODE_OPTIONS = (
    *("--cluster-enabled", "yes"),
    *("--repl-diskless-sync-delay", "0"),
    *("--repl-ping-replica-period", "1"),
)


def cluster_command(node: Server, *words: object) -> Any:
    """The reply as the server sent it: redis-py parses none if the subcommand is a separate word."""
    return node.admin().execute_command("CLUSTER", *words)


def slots_of(shard: int, shards: int) -> range:
    return range(SLOT_COUNT * shard // shards, SLOT_COUNT * (shard + 1) // shards)


def form_cluster(primaries: Sequence[Server], wait: Wait = eventually) -> None:
    """Divides the slots evenly among empty nodes, and waits until each serves its own."""
    for shard, node in enumerate(primaries):
        cluster_command(node, "SET-CONFIG-EPOCH", shard + 1)
        cluster_command(node, "ADDSLOTS", *slots_of(shard, len(primaries)))
    for one, other in itertools.combinations(primaries, 2):
        cluster_command(other, "MEET", one.host, one.port)
    wait(lambda: all(map(is_ready, primaries)))


def is_ready(node: Server) -> bool:
    # Without `cluster-require-full-coverage`, the state is ok before the node knows all slots.
    state = cluster_command(node, "INFO")
    return b"cluster_state:ok" in state and b"cluster_slots_ok:%d" % SLOT_COUNT in state


def add_replica(node: Server, primary: Server, members: Sequence[Server], wait: Wait = eventually) -> None:
    """Makes the empty `node` a replica of `primary`, which is one of `members`. Waits until they all
    know that, because a primary votes only for a node that it knows as a replica."""
    primary_id = cluster_command(primary, "MYID")
    node_id = cluster_command(node, "MYID")
    for member in members:
        cluster_command(node, "MEET", member.host, member.port)
    wait(lambda: b"cluster_slots_assigned:%d" % SLOT_COUNT in cluster_command(node, "INFO"))
    cluster_command(node, "REPLICATE", primary_id)
    wait(lambda: follows(node.admin()))
    wait(lambda: all(node_id in b"".join(cluster_command(it, "REPLICAS", primary_id)) for it in members))


def fail_over(replica: Server) -> None:
    """A planned failover. Asks again if the server has given up, which it does after five seconds."""
    admin = replica.admin()
    asked: list[float] = []

    def has_taken_over() -> bool:
        if follows(admin) and (not asked or time.monotonic() > asked[-1] + 6):
            cluster_command(replica, "FAILOVER")
            asked.append(time.monotonic())
        return promoted(admin)

    eventually(has_taken_over)
