"""`Lock` beside its client's own lock: version x threads or asyncio x retries x outage x call.

The versions are installed into a temporary directory, or kept in the one that
`REDISMUTEX_TEST_CLIENTS` names. `cargo xtask frameworks` names this file; the gate does not collect it.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from subprocess import PIPE
from typing import Any, Callable

import pytest
import redis

from support.lock_patience_cells import HOST, OUTAGES, RECOVERY, Cell, Outcome
from support.processes import run_program
from support.servers import Server, free_port, knows, running_sentinel
from support.waiting import eventually

# The oldest, the newest, and the versions on both sides of each change in `_redis_py/patience.py`.
CLIENTS = [
    "redis==3.5.3",
    "redis==4.6.0",
    "redis==5.3.1",
    "redis==6.0.0",
    "redis==6.4.0",
    "redis==7.1.1",
    "redis==7.2.0",
    "redis==8.1.0",
    "redis",
    "valkey",
]
#: A call is late if it fails this long after both the client's lock and redismutex 2.5.0.
LATE_SECONDS = 3
#: The last try of `acquire` or a read waits for two attempts to connect. Attempts are up to 1.2 s
#: apart, and every other one may go to the connection that checks the leases of the other cells.
LAST_TRY_SECONDS = 5
#: For how long 2.5.0 retries a call whose client has a `Retry`.
SECONDS_OF_2_5 = {"try": 5, "owned": 5, "release": 2, "reacquire": 2}
#: What the manual allows 32 retries of a cluster client: 0.25 s each, and as much for the backoff.
CLUSTER_SECONDS = 16
#: The longest sleeps of the default `Retry` in all, in redis-py 6 and 7, and from 8 on.
OLD_DEFAULT_SECONDS, NEW_DEFAULT_SECONDS = 14, 5.27
WRONG = ("fails", "late", "odd error")


def verdict(cell: Cell, theirs: Outcome, ours: Outcome, default_seconds: float) -> str:
    if ours.result == "ok":
        return "both survive" if theirs.result == "ok" else "only ours survives"
    if theirs.result == "ok":
        # On a busy machine, the client's ten attempts take seconds beside its sleeps.
        outlasts_sleeps = cell.retries == "default" and ours.seconds >= default_seconds
        return "the client's attempts were slow" if outlasts_sleeps else "fails"
    if ours.result not in ("unavailable", "waits"):
        return "odd error"
    delay = ours.seconds - max(theirs.seconds, SECONDS_OF_2_5[cell.call])
    if delay <= LATE_SECONDS:
        return "both fail"
    if delay <= allowed_delay(cell):
        return "the last try was paced"
    return "late, as the manual says" if is_named_in_manual(cell, ours, default_seconds) else "late"


def allowed_delay(cell: Cell) -> float:
    stays_down = cell.outage in ("down for good", "node down for good")
    connects_twice = stays_down and cell.call in ("try", "owned")
    return LAST_TRY_SECONDS if connects_twice else LATE_SECONDS


def is_named_in_manual(cell: Cell, ours: Outcome, default_seconds: float) -> bool:
    """The differences of docs/reference/guarantees.md, "How long Python's `Lock` retries"."""
    if OUTAGES[cell.outage].topology == "cluster":
        return ours.seconds <= CLUSTER_SECONDS + allowed_delay(cell)
    if OUTAGES[cell.outage].server == "is demoted":
        return cell.retries == "default" and ours.seconds <= default_seconds + LATE_SECONDS
    is_asked_for = cell.retries == "12 s, ConnectionError listed" and cell.call != "try"
    return is_asked_for and ours.seconds <= 12 + LATE_SECONDS


class Outages:
    """A server for each outage of the table."""

    def __init__(self, start: Callable[..., Server]) -> None:
        options = ("--save", "3600 1000000", "--rdbcompression", "no", "--logfile", os.devnull)
        names = ("restarts", "stays down", "loads", "keeps loading", "is demoted")
        self.servers = {name: start(*options) for name in names}
        # The other nodes do not notice the outage, so the cells of one node leave the rest alone.
        in_cluster = ("--cluster-enabled", "yes", "--cluster-node-timeout", "120000")
        nodes = {
            name: start(*options, *in_cluster) for name in ("node restarts", "node stays down", "node stays up")
        }
        for node, slots in zip(nodes.values(), [(0, 5460), (5461, 10922), (10923, 16383)]):
            ask(node, "CLUSTER", "ADDSLOTSRANGE", *slots)
            for other in nodes.values():
                ask(node, "CLUSTER", "MEET", HOST, other.port)
        eventually(lambda: all(b"cluster_state:ok" in ask(node, "CLUSTER", "INFO") for node in nodes.values()))
        self.servers.update(nodes)

    def begin(self) -> None:
        # Nothing listens at that port, so the replica keeps its data.
        ask(self.servers["is demoted"], "REPLICAOF", HOST, free_port())
        loading = [self.servers["loads"], self.servers["keeps loading"]]
        # A key takes a millisecond to load.
        for server, keys in zip(loading, (15_000, 50_000)):
            ask(server, "EVAL", f"for i = 1, {keys} do redis.call('set', i, string.rep('x', 200)) end", 0)
            server.options += ("--key-load-delay", "1000", "--loading-process-events-interval-bytes", "1024")
        for name, server in self.servers.items():
            if name not in ("is demoted", "node stays up"):
                server.process.terminate()
                server.process.wait()
        for server in loading:
            server.start()

    def recover(self) -> None:
        """Ends the outages side by side, because on a busy machine each takes its time."""
        with ThreadPoolExecutor(4) as pool:
            steps = [
                pool.submit(ask, self.servers["loads"], "CONFIG", "SET", "key-load-delay", 0),
                pool.submit(self.servers["restarts"].start),
                pool.submit(self.servers["node restarts"].start),
                pool.submit(ask, self.servers["is demoted"], "REPLICAOF", "NO", "ONE"),
            ]
        for step in steps:
            step.result()
        eventually(lambda: not ask(self.servers["loads"], "INFO", "persistence")["loading"])


def ask(server: Server, *words: object) -> Any:
    with redis.Redis(HOST, server.port, protocol=2) as client:
        return client.execute_command(*words, NEVER_DECODE=True)


@pytest.fixture
def outages(own_server: Callable[..., Server]) -> Outages:
    return Outages(partial(own_server, patient=False))


@pytest.fixture
def sentinel_port(outages: Outages) -> Iterator[int]:
    """A Sentinel that watches the server which restarts."""
    with running_sentinel(f"sentinel monitor it {HOST} {outages.servers['restarts'].port} 1") as port:
        eventually(lambda: knows(redis.Sentinel([(HOST, port)])))
        yield port


def installed(requirement: str, tmp_path: Path) -> Path:
    directory = Path(os.environ.get("REDISMUTEX_TEST_CLIENTS", tmp_path)) / requirement.replace("==", "-")
    if not directory.exists():
        ended = run_program([sys.executable, "-m", "pip", "install", "--quiet", "--target", directory, requirement])
        assert ended.returncode == 0, ended.stderr
    return directory


@pytest.mark.timed
@pytest.mark.parametrize("requirement", CLIENTS)
def test_lock_is_as_patient_as_its_client(
    outages: Outages, sentinel_port: int, tmp_path: Path, requirement: str
) -> None:
    library = requirement.partition("==")[0]
    ports = {"sentinel": sentinel_port, **{name: server.port for name, server in outages.servers.items()}}
    path = [installed(requirement, tmp_path), Path(__file__).parents[1], os.environ.get("PYTHONPATH")]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(str(part) for part in path if part)}
    with ExitStack() as stack:
        children = []
        for mode in ("threads", "asyncio"):
            command = [sys.executable, "-m", "support.lock_patience_cells", library, mode, json.dumps(ports)]
            child = stack.enter_context(
                subprocess.Popen(command, stdin=PIPE, stdout=PIPE, text=True, env=environment)
            )
            stack.callback(child.kill)
            children.append(child)
        (version,) = {child.stdout.readline().strip() for child in children}
        assert version and requirement in (library, f"{library}=={version}")
        outages.begin()
        start = time.monotonic()
        for child in children:
            print(start, file=child.stdin, flush=True)
        time.sleep(RECOVERY)
        outages.recover()
        overrun = time.monotonic() - start - RECOVERY
        rows = [row for child in children for row in json.loads(child.stdout.readline())]

    is_new = library == "redis" and int(version.split(".")[0]) >= 8
    default_seconds = NEW_DEFAULT_SECONDS if is_new else OLD_DEFAULT_SECONDS
    verdicts: Counter[str] = Counter()
    wrong = []
    for row in rows:
        cell, theirs, ours = Cell(*row[0]), Outcome(*row[1]), Outcome(*row[2])
        found = verdict(cell, theirs, ours, default_seconds)
        verdicts[found] += 1
        if found in WRONG:
            wrong.append(
                f"{found}: {' | '.join(cell)}: the client's lock: {theirs.result} after {theirs.seconds:.1f} s, "
                f"ours: {ours.result} after {ours.seconds:.1f} s"
            )
    print(f"\n{library} {version}, {len(rows)} cells: {dict(sorted(verdicts.items()))}")
    assert not wrong, "\n".join([f"The outages lasted {overrun:.1f} s longer than planned.", *wrong])
    assert verdicts["both fail"], "no outage has failed a call"
    assert verdicts["both survive"] or version.startswith("3."), "no client has survived an outage"
