"""The cells of `slow/lock_patience.py`, and the program that runs them with one client library.

The program runs the cells of one mode, because the threads would starve an event loop beside them.
It takes its locks, prints a line, and reads the time at which the outages began. Then it makes
all calls side by side, and prints their outcomes as JSON.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import logging
import os
import sys
import threading
import time
from importlib import import_module
from types import SimpleNamespace
from typing import Any, NamedTuple

import redismutex
import redismutex.aio
from support.waiting import PATIENCE, done

HOST, HOUR = "127.0.0.1", 3600
#: In seconds from the start of the outages: when those that pass are over, and when the table ends.
RECOVERY, END = 10, 23


class Outage(NamedTuple):
    #: The name of the server that has it.
    server: str
    #: How long before `RECOVERY` the call begins.
    seconds: float = RECOVERY - 0.5
    topology: str = "one server"


OUTAGES = {
    "down for 1 s": Outage("restarts", 1),
    "down for 4 s": Outage("restarts", 4),
    "down for 9 s": Outage("restarts", 9),
    "down for good": Outage("stays down"),
    "loading for 9 s": Outage("loads", 9),
    "loading for good": Outage("keeps loading"),
    "replica for 8 s": Outage("is demoted", 8),
    "primary down for 9 s": Outage("restarts", 9, "sentinel"),
    "node down for 4 s": Outage("node restarts", 4, "cluster"),
    "node down for good": Outage("node stays down", topology="cluster"),
}
#: Hash tags in the first and the second third of the slots.
TAGS = {"node restarts": "{b}", "node stays down": "{c}"}


class Cell(NamedTuple):
    mode: str
    #: A key of `Library.settings`, or "from_url".
    retries: str
    outage: str
    call: str


class Outcome(NamedTuple):
    #: "ok", "waits", "unavailable", or what else the call has returned or raised.
    result: str
    seconds: float


class OwnBackoff:
    """A backoff whose sleeps can be learned only by calling it."""

    def reset(self) -> None:
        pass

    def compute(self, failures: int) -> float:
        return 2


class Library:
    """redis-py or valkey-py, in the version that comes first on the path."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.root = import_module(name)
        self.is_redis_3 = name == "redis" and self.root.VERSION < (4,)
        if not self.is_redis_3:
            # With the longest sleeps, the client's lock survives all that it can, in every run.
            self.module("threads", "backoff").random = SimpleNamespace(random=lambda: 1.0, uniform=max)

    def module(self, mode: str, *path: str) -> Any:
        return import_module(".".join([self.name, *(["asyncio"] if mode == "asyncio" else []), *path]))

    def cells(self, mode: str) -> list[Cell]:
        if self.is_redis_3 and mode == "asyncio":
            return []
        calls = ["try", "release"]
        plain = [name for name, outage in OUTAGES.items() if outage.topology == "one server"]
        long = ["down for 9 s", "down for good"]
        parts = [(["default"], plain, calls), (["from_url"], ["down for 1 s", "down for good"], calls)]
        if not self.is_redis_3:
            parts += [
                (["12 s", "12 s, errors listed"], plain, calls),
                (["12 s, errors listed"], long, ["reacquire", "owned"]),
                (["12 s, ConnectionError listed"], long, [*calls, "reacquire"]),
                (["12 s, own backoff"], long, calls),
                (["12 s, health check"], ["loading for 9 s"], calls),
                (["12 s, replicas only"], ["replica for 8 s", "down for good"], calls),
                (["12 s"], ["primary down for 9 s"], calls),
                (["32 of a cluster"], ["node down for 4 s", "node down for good"], calls),
            ]
        return [Cell(mode, *cell) for part in parts for cell in itertools.product(*part)]

    def settings(self, mode: str) -> dict[str, dict[str, Any]]:
        if self.is_redis_3:
            return {"default": {}}
        retry = self.module(mode, "retry").Retry
        constant = self.module("threads", "backoff").ConstantBackoff
        listed = [self.root.ConnectionError, OSError]
        replica = self.root.ReadOnlyError
        has_own_count = self.name == "valkey" or self.root.VERSION < (6,)
        return {
            "default": {},
            "12 s": {"retry": retry(constant(2), 6)},
            "12 s, errors listed": {"retry": retry(constant(2), 6), "retry_on_error": listed},
            "12 s, ConnectionError listed": {
                "retry": retry(constant(2), 6),
                "retry_on_error": [self.root.ConnectionError],
            },
            "12 s, own backoff": {"retry": retry(OwnBackoff(), 6), "retry_on_error": listed},
            "12 s, health check": {"retry": retry(constant(2), 6), "health_check_interval": 0.1},
            "12 s, replicas only": {"retry": retry(constant(2), 6, (replica,)), "retry_on_error": [replica]},
            "32 of a cluster": (
                {"cluster_error_retry_attempts": 32} if has_own_count else {"retry": retry(constant(0.25), 32)}
            ),
        }

    def client(self, cell: Cell, ports: dict[str, int]) -> Any:
        outage = OUTAGES[cell.outage]
        kind = getattr(self.module(cell.mode), self.name.title())
        if cell.retries == "from_url":
            return kind.from_url(f"redis://{HOST}:{ports[outage.server]}")
        settings = self.settings(cell.mode)[cell.retries]
        if outage.topology == "sentinel":
            sentinel = self.module(cell.mode, "sentinel").Sentinel([(HOST, ports["sentinel"])])
            return sentinel.master_for("it", **settings)
        if outage.topology == "cluster":
            cluster = getattr(self.module(cell.mode, "cluster"), f"{self.name.title()}Cluster")
            return cluster(host=HOST, port=ports["node stays up"], **settings)
        return kind(host=HOST, port=ports[outage.server], **settings)


class Call:
    """The call of one cell, on our lock or on the client's."""

    def __init__(self, library: Library, cell: Cell, is_ours: bool, ports: dict[str, int]) -> None:
        self.cell = cell
        self.outcome = Outcome("waits", END)
        self._unavailable = (library.root.ConnectionError, library.root.TimeoutError)
        client = library.client(cell, ports)
        name = f"{TAGS.get(OUTAGES[cell.outage].server, '')}{is_ours} {cell}"
        if is_ours:
            kind = redismutex.aio.Lock if cell.mode == "asyncio" else redismutex.Lock
            # A pause after the outage would hide when the retries end.
            self._lock = kind(client, name, HOUR, thread_local=False, after_failover="grant_at_once")
        else:
            self._lock = library.module(cell.mode, "lock").Lock(client, name, HOUR, thread_local=False)

    async def prepare(self) -> None:
        assert await done(self._lock.acquire(blocking_timeout=PATIENCE))
        if self.cell.call == "try":
            self._lock.name += " anew"

    async def make(self, start: float) -> None:
        await asyncio.sleep(start + RECOVERY - OUTAGES[self.cell.outage].seconds - time.monotonic())
        began = time.monotonic()
        try:
            is_try = self.cell.call == "try"
            value = await done(
                self._lock.acquire(blocking=False) if is_try else getattr(self._lock, self.cell.call)()
            )
            result = "False" if value is False else "ok"
        except self._unavailable:
            result = "unavailable"
        except Exception as error:
            result = type(error).__name__
        self.outcome = Outcome(result, time.monotonic() - began)


async def main(name: str, mode: str, ports: dict[str, int]) -> None:
    logging.disable()
    library = Library(name)
    pairs = [[Call(library, cell, is_ours, ports) for is_ours in (False, True)] for cell in library.cells(mode)]
    calls = [call for pair in pairs for call in pair]
    for call in calls:
        await call.prepare()
    print(library.root.__version__, flush=True)
    start = float(await asyncio.to_thread(sys.stdin.readline))
    tasks = []
    for call in calls:
        if mode == "asyncio":
            tasks.append(asyncio.create_task(call.make(start)))
        else:
            threading.Thread(target=asyncio.run, args=[call.make(start)], daemon=True).start()
    while any(call.outcome.result == "waits" for call in calls) and time.monotonic() < start + END:
        await asyncio.sleep(0.2)
    print(json.dumps([[theirs.cell, theirs.outcome, ours.outcome] for theirs, ours in pairs]), flush=True)
    # Some calls still wait, and failed releases go on in the background.
    os._exit(0)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2], json.loads(sys.argv[3])))
