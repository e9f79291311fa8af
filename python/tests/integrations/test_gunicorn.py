"""gunicorn with gevent workers: under load, through forks, a failover and a blocked hub."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from support.processes import end, read_program
from support.servers import free_port
from support.waiting import LIMITS, PATIENCE, eventually

WEB = LIMITS + read_program("gunicorn_site")


def fetch(url):
    with urllib.request.urlopen(url, timeout=2 * PATIENCE) as answer:
        return json.load(answer)


def answers(url):
    try:
        return fetch(url)
    except OSError:
        return False


@pytest.mark.slow
def test_gevent_workers_keep_the_contract(sentinel_failover, quiet_server, tmp_path):
    """One server with --preload and one without share a lock. The first worker of each blocks its
    hub for three leases, while workers that are forked later serve requests through a failover."""
    (locks, fail_over), witness = sentinel_failover, quiet_server.client()
    (tmp_path / "web.py").write_text(WEB)
    environment = {**os.environ, "LOCKS": locks, "WITNESS": quiet_server.url}
    masters, served, stop = {}, [], threading.Event()

    def load(url):
        while not stop.wait(0.05):
            served.append(fetch(f"{url}/work"))

    with ExitStack() as stack:
        for preload in (["--preload"], []):
            address = f"127.0.0.1:{free_port()}"
            options = ["-k", "gevent", "-b", address, "--timeout", "0", "--graceful-timeout", "3", *preload]
            command = [sys.executable, "-m", "gunicorn", *options, "--log-level", "error", "web:application"]
            masters[f"http://{address}"] = master = subprocess.Popen(command, cwd=tmp_path, env=environment)
            stack.callback(end, master)
        pool = stack.enter_context(ThreadPoolExecutor(10))
        stack.callback(stop.set)
        first = {eventually(lambda url=url: answers(url))[0] for url in masters}

        blocks = [pool.submit(fetch, f"{url}/block") for url in masters]
        eventually(lambda: witness.llen("blocked") == 2)
        for master in masters.values():
            master.send_signal(signal.SIGTTIN)
        loads = [pool.submit(load, url) for url in [*masters] * 4]
        eventually(lambda: len({pid for pid, _, _ in served} - first) == 2)
        fail_over()
        before = len(served)
        served += [block.result() for block in blocks]
        eventually(lambda: len(served) > before + 50 or any(one.done() for one in loads))
        stop.set()
        for one in loads:
            one.result()

    assert {(transport, inside) for _, transport, inside in served} == {("native", 1)}
    fences = [int(fence) for fence in witness.lrange("fences", 0, -1)]
    assert len(fences) == len(served) and fences == sorted(set(fences))
