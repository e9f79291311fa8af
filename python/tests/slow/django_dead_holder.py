"""A Django site under gunicorn, with django-redis's `cache.lock` and `patch_redis_py(renew=True)`.

It waits for the default lease, so it is not in the gate. `pytest -s` prints the figures.

A worker that holds `cache.lock(timeout=600)` is killed, and the key must be served again within 35
s.
"""

import os
import signal
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.processes import end, read_program
from support.servers import free_port, listens
from support.waiting import eventually

SITE = read_program("dead_holder_site")


@pytest.fixture(params=["in_thread", "in_task"])
def get(request, server, key, tmp_path):
    (tmp_path / "shop.py").write_text(SITE)
    port = free_port()
    options = ["--workers", "2", "--threads", "4", "-b", f"127.0.0.1:{port}", "--log-level", "error"]
    command = [sys.executable, "-m", "gunicorn", *options, "shop:application"]
    site = subprocess.Popen(command, cwd=tmp_path, env={**os.environ, "URL": server.url})
    eventually(lambda: listens(port))

    def get(timeout, work):
        with urllib.request.urlopen(
            f"http://127.0.0.1:{port}/{request.param}/{key}/{timeout}/{work}", None, 70
        ) as it:
            return it.read().decode()

    yield get
    end(site)


def test_key_is_served_again_within_35_seconds_of_a_kill(get, conn, key):
    with ThreadPoolExecutor() as pool:
        killed = pool.submit(get, 600, 600)
        os.kill(int(eventually(lambda: conn.get(f":1:{key}:holder"))), signal.SIGKILL)
        began = time.monotonic()
        assert killed.exception() and get(600, 0) == "done"
    took = time.monotonic() - began
    print(f"\nserved again after {took:.1f} s")
    assert 25 < took < 35


def test_living_holder_loses_the_lock_at_its_timeout(get, conn, key):
    with ThreadPoolExecutor() as pool:
        slow = pool.submit(get, 36, 39)
        eventually(lambda: conn.get(f":1:{key}:holder"))
        began = time.monotonic()
        assert get(600, 0) == "done"
        took = time.monotonic() - began
        assert slow.result() == "lost"
    print(f"\nthe lock with timeout=36 ended after {took:.1f} s")
    assert 35.5 < took < 37
