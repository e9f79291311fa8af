"""A primary whose replicas fall silent, as they do for it in a partition."""

from __future__ import annotations

from typing import Callable

from support.servers import Server, follows
from support.waiting import wait_for

#: The options of a primary whose replicas sync at once.
PRIMARY_OPTIONS = ("--repl-diskless-sync-delay", "0")
#: A replica with a greater `lag` is silent.
MAX_LIVE_LAG_SECONDS = 2


def add_replicas(primary: Server, start: Callable[..., Server], count: int = 2) -> list[Server]:
    """Starts replicas with `start`, and waits until the primary lists them as online."""
    replicas = [start("--replicaof", primary.host, str(primary.port)) for _ in range(count)]
    wait_for(lambda: len(lags(primary)) == count and all(follows(it.admin()) for it in replicas))
    return replicas


def lags(primary: Server) -> list[int]:
    """The `lag` of each replica that is online."""
    lines = [it for it in primary.admin().info("replication").values() if isinstance(it, dict)]
    return [line["lag"] for line in lines if line.get("state") == "online"]


def silence(primary: Server, replicas: list[Server]) -> None:
    """Freezes the replicas, and waits until the primary lists them as silent."""
    for replica in replicas:
        replica.signal("SIGSTOP")
    wait_for(lambda: min(lags(primary)) > MAX_LIVE_LAG_SECONDS)


def thaw(replicas: list[Server]) -> None:
    for replica in replicas:
        replica.signal("SIGCONT")
