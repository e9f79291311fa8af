"""A Django site under gunicorn goes through a clean restart, beside the same site on redis-py's lock.

Its bounds are seconds of wall time, so it is not in the gate. `pytest -s` prints the figures.
"""

from __future__ import annotations

import itertools
import json
import os
import subprocess
import sys
import time
import urllib.request
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest
import redis

from support.processes import end, read_program
from support.servers import Server, free_port, listens
from support.waiting import PATIENCE, eventually

SITE = read_program("restart_site")
# Of these clients, only the one from `Redis(host=...)` retries after a connection error.
PATHS = ["/".join(path) for path in itertools.product(("host", "url", "cache"), ("own", "hot"), ("wait", "try"))]
REQUESTS_PER_SECOND = 40
# The site's `timeout`, and the second for which a new client waits longer.
PAUSE_SECONDS = 8
PERSISTENCE = {"snapshot": ("--save", "3600 1"), "aof": ("--appendonly", "yes")}
Reply = dict[str, Any]


def fetch(url: str) -> Reply:
    with urllib.request.urlopen(url, timeout=PATIENCE) as answer:
        return dict(json.load(answer))


def has_loaded(server: Server) -> bool:
    with suppress(redis.ConnectionError), redis.from_url(server.url) as client:
        return bool(client.ping())
    return False


def start_site(stack: ExitStack, lock: str, server: Server, place: Path, options: list[str]) -> str:
    port = free_port()
    # The threads are enough for all requests of a pause, so each begins when it is sent.
    options = [*options, "--workers", "3", "--threads", "100", "-b", f"127.0.0.1:{port}", "--log-level", "error"]
    environment = {**os.environ, "LOCK": lock, "PORT": str(server.port)}
    command = [sys.executable, "-m", "gunicorn", *options, "shop:application"]
    stack.callback(end, subprocess.Popen(command, cwd=place, env=environment))
    eventually(lambda: listens(port))
    return f"http://127.0.0.1:{port}"


@pytest.mark.timed
@pytest.mark.parametrize("options", [[], ["--preload"]], ids=["plain", "preload"])
@pytest.mark.parametrize("persistence", PERSISTENCE)
def test_clean_restart_fails_only_what_redis_py_fails_and_what_meets_the_pause(
    own_server: Callable[..., Server], tmp_path: Path, persistence: str, options: list[str]
) -> None:
    # The delay for each key makes the server answer LOADING for a while.
    loading = ("--key-load-delay", "500", "--loading-process-events-interval-bytes", "1024")
    server = own_server(*PERSISTENCE[persistence], *loading, patient=False)
    server.client().mset({f"data:{number}": os.urandom(200) for number in range(100)})
    (tmp_path / "shop.py").write_text(SITE)

    def restart() -> tuple[float, float, float]:
        time.sleep(3)
        down = time.monotonic()
        end(server.process)
        exited = time.monotonic()
        time.sleep(0.2)
        server.start()
        eventually(lambda: has_loaded(server))
        back = time.monotonic()
        time.sleep(PAUSE_SECONDS + 4)
        return down, exited, back

    with ExitStack() as stack:
        sites = {lock: start_site(stack, lock, server, tmp_path, options) for lock in ("redis-py", "redismutex")}
        pool = stack.enter_context(ThreadPoolExecutor(600))
        for url in sites.values():
            list(pool.map(fetch, [f"{url}/url/own/try"] * 30))
        restarted, sent = pool.submit(restart), []
        for path in itertools.takewhile(lambda _: not restarted.done(), itertools.cycle(PATHS)):
            sent += [(lock, pool.submit(fetch, f"{url}/{path}")) for lock, url in sites.items()]
            time.sleep(1 / REQUESTS_PER_SECOND)
        down, exited, back = restarted.result()
        replies = {lock: [reply.result() for site, reply in sent if site == lock] for lock in sites}

    def has_failed(reply: Reply) -> bool:
        is_fairly_busy = (reply["outcome"], reply["key"], reply["way"]) == ("busy", "hot", "try")
        # A server may save a grant and exit without the reply. redis-py's retry meets it too.
        was_in_flight = reply["began"] < exited < reply["ended"]
        meets_own_grant = was_in_flight and (reply["outcome"], reply["way"]) == ("busy", "try")
        is_paused = reply["outcome"] == "MutexPausedError" and reply["began"] < back + PAUSE_SECONDS
        return reply["outcome"] != "ok" and not (is_fairly_busy or meets_own_grant or is_paused)

    def moment(reply: Reply) -> str:
        return "before" if reply["ended"] < down else "outage" if reply["began"] < back else "after"

    def free_after(lock: str) -> float:
        """The seconds from the server's return until it grants at once again."""
        own = [reply for reply in replies[lock] if reply["key"] == "own" and reply["began"] >= back]
        return float(min(reply["ended"] for reply in own if reply["outcome"] == "ok") - back)

    print(f"\n{persistence} {options}: the server was away for {back - down:.2f} s")
    for lock, own in replies.items():
        longest = max(reply["ended"] - reply["began"] for reply in own)
        print(f"{lock}: {len(own)} requests, free after {free_after(lock):.2f} s, longest {longest:.2f} s")
        others = [reply for reply in own if reply["outcome"] != "ok"]
        tally = Counter((moment(it), it["client"], it["key"], it["way"], it["outcome"]) for it in others)
        print(*(f"  {count} {' '.join(kind)}" for kind, count in sorted(tally.items())), sep="\n")

    # Without retries, redis-py fails each request that meets the outage.
    failed = [reply for reply in replies["redismutex"] if has_failed(reply)]
    assert [reply for reply in failed if moment(reply) != "outage" or reply["client"] == "host"] == []
    assert free_after("redismutex") < PAUSE_SECONDS + 2
    early = [reply for reply in replies["redismutex"] if reply["began"] < back + 1]
    assert max(reply["ended"] for reply in early) < back + PAUSE_SECONDS + 2
