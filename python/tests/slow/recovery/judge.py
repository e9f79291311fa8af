"""The verdicts."""

from __future__ import annotations

import json
import time
from contextlib import suppress
from typing import NamedTuple

import redismutex
from support.processes import run_program
from support.waiting import Stopwatch, eventually

from .clients import command_line
from .settings import TAGS, WHOLE_ROW_SECONDS, key_of, unshared

# How far a level may exceed 1.5 times its earlier value. The waiters sleep before the event, and
# work after it.
SLACK = {"files": 20, "threads": 4, "requests": 70}
COUNTED_COMMANDS = ("evalsha", "eval", "cluster|slots", "hello", "sentinel|master")


class Cell(NamedTuple):
    verdict: str
    detail: str = ""
    # How long after the healing the client worked.
    seconds: float | None = None


def within(seconds, check):
    """The first true result of `check`, or its last one."""
    deadline = time.monotonic() + seconds
    while not (result := check()) and time.monotonic() < deadline:
        time.sleep(0.2)
    return result


def recovery(column, healed_at):
    if ends := column.all("ended"):
        return Cell("EXITED", ends[0].detail)
    successes = column.all("worked", healed_at)
    if not successes:
        failures = column.all("failed")
        return Cell("STUCK", failures[-1].detail if failures else "without a word")
    worked_at = successes[0].time
    failures = [it for it in column.all("failed", healed_at) if it.time < worked_at]
    if "idle" in column.name and failures:
        return Cell("FIRST-CALL", f"{len(failures)} calls failed: {failures[-1].detail}")
    return Cell("ok", seconds=round(worked_at - healed_at, 1))


def hand_off(site, waiter, mutex, patience):
    """Finds a waiter that polls, or that only sleeps until it would ask again anyway."""
    key = key_of(waiter.name)

    def queue():
        output = run_program(command_line(site, "inspect", "--json", key)).stdout
        return json.loads(output or "{}").get("waiters")

    try:
        with mutex.acquire(key, expiry=WHOLE_ROW_SECONDS, block_time=patience):
            waiters = within(patience, queue)
            # A new waiter asks once more after 0.4 s.
            time.sleep(0.5)
            released_at = time.monotonic()
    except redismutex.MutexError as error:
        return Cell("ASLEEP", str(error))
    if not waiters:
        return Cell("ASLEEP", "it has not joined the queue")
    with Stopwatch() as watch:
        eventually(lambda: waiter.all("worked", released_at) or watch.seconds > 2)
    if not waiter.all("worked", released_at):
        return Cell("ASLEEP", "the release has not woken it")
    return Cell("POLLS" if waiters[0]["polls"] else "ok")


def grant_record(site, patience):
    """Finds a client that has kept a fallback, a former server, or only some of its voters."""
    admin = site.primaries[0].admin()

    def read():
        return [admin.dump(key) for key in admin.keys("*}tries:grant")]

    earlier = read()
    if within(patience, lambda: read() not in (earlier, [])):
        return Cell("ok")
    return Cell("DEGRADED", "it writes no grant record at the primary")


def measure_levels(site, clients):
    """Each process's files and threads, and the scripts, slot maps and logins of one second."""

    def requests():
        stats = [node.admin().info("commandstats") for node in site.network.living()]
        return sum(it.get(f"cmdstat_{name}", {"calls": 0})["calls"] for it in stats for name in COUNTED_COMMANDS)

    first = requests()
    with Stopwatch() as watch:
        eventually(lambda: watch.seconds >= 1)
    return {"requests": {"all": requests() - first}, "files": clients.count("fd"), "threads": clients.count("task")}


def level(site, clients, earlier, patience):
    deadline = time.monotonic() + patience
    while True:
        excesses = [
            f"{what} of {process}: from {earlier[what][process]} to {count}"
            for what, counts in measure_levels(site, clients).items()
            for process, count in counts.items()
            if count > 1.5 * earlier[what][process] + SLACK[what]
        ]
        if not excesses:
            return Cell("ok")
        if time.monotonic() > deadline:
            return Cell("HIGH", "; ".join(excesses))


def kept_locks(clients, since):
    losses = [
        f"{name} after {[it.detail for it in column.all('failed')[-2:]]}"
        for name, column in clients.columns.items()
        if column.all("lost", since)
    ]
    return Cell("LOST", "; ".join(losses)) if losses else Cell("ok")


def foreign_locks(strangers, clients):
    keys = set().union(*(stranger.written_keys() for stranger in strangers))
    ours = tuple(key_of(name) for name in clients.columns if not name.startswith("peer"))
    strays = sorted(key for key in keys if key.startswith(ours))
    return Cell("LOCKED", " ".join(strays)) if strays else Cell("ok")


def check_open_files(clients):
    """Attempts to connect come and go, so a leak is a later minimum above an earlier maximum."""

    def sample(seconds):
        counts = []
        for _ in range(2 * seconds):
            counts.append(sum(clients.count("fd").values()))
            time.sleep(0.5)
        return counts

    earlier = max(sample(15))
    time.sleep(15)
    later = min(sample(5))
    return {"files": Cell("GROWING" if later > earlier + SLACK["files"] else "ok", f"from {earlier} to {later}")}


class OptionalCalls:
    """Calls with `on_unavailable="run"` on a busy lock, whose server answers on an open connection."""

    def __init__(self, site):
        (self._url,) = site.urls()
        # With the same settings, the decorator uses the holder's connections.
        self._settings = unshared(site.lease)
        self._mutex = redismutex.RedisMutex(self._url, **self._settings)
        for tag in TAGS:
            self._mutex.acquire(f"{tag}connects").release()

    def check(self, _clients):
        key = key_of("optional")
        runs = []

        @redismutex.with_redismutex(self._url, key, blocking=False, on_unavailable="run", **self._settings)
        def work():
            runs.append(key)

        calls = 200
        # A lease beyond `longest_lease` is checked regularly, for which the mutex connects again.
        guard = self._mutex.acquire(key, expiry=WHOLE_ROW_SECONDS)
        for _ in range(calls):
            with suppress(redismutex.MutexLockError):
                work()
            time.sleep(0.04)
        guard.leak()
        return {"optional": Cell("RAN" if runs else "ok", f"{len(runs)} of {calls} calls ran beside the holder")}
