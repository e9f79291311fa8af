"""Each kind of wait under each kind of time limit that a framework puts on its caller."""

from __future__ import annotations

import json
import sys
import threading

import pytest

from redismutex import RedisMutex
from support.host import unix_only
from support.locks import leftovers, queued
from support.processes import read_program, run_program
from support.runtimes import PATCH
from support.servers import free_port
from support.waiting import LIMITS, LONG_LEASE, PATIENCE, Stopwatch, eventually

# A limit must end its wait within two seconds.
pytestmark = [unix_only, pytest.mark.timed]


@pytest.mark.parametrize(
    "limit", ["signal", "async exception", "async exception in the main thread", "gevent", "cancellation"]
)
def test_time_limit_ends_each_wait_and_leaves_nothing(server, key, transport, limit):
    script = "\n".join([PATCH.get(limit, ""), LIMITS, read_program("limited_waits")])
    dead_url = f"redis://127.0.0.1:{free_port()}"
    ended = run_program([sys.executable, "-c", script, server.url, dead_url, key, transport, limit])
    assert ended.returncode == 0, ended.stderr
    report = json.loads(ended.stdout)
    assert {wait: outcome for wait, outcome in report["outcomes"].items() if outcome != "ended"} == {}
    assert report["leftovers"] == []


@pytest.mark.skipif(sys.version_info < (3, 10), reason="Dramatiq 2 needs Python 3.10")
def test_time_limit_of_dramatiq_ends_the_wait_of_an_actor(conn, key, transport):
    import dramatiq
    from dramatiq.brokers.stub import StubBroker
    from dramatiq.middleware import TimeLimit, TimeLimitExceeded

    broker = StubBroker(middleware=[TimeLimit(interval=100)])
    broker.emit_after("process_boot")
    mutex = RedisMutex(conn, transport=transport, block_time=PATIENCE, expiry=LONG_LEASE)
    was_limited = threading.Event()

    @dramatiq.actor(broker=broker, time_limit=1000)
    def wait():
        try:
            mutex.acquire(key).release()
        except TimeLimitExceeded:
            was_limited.set()

    worker = dramatiq.Worker(broker, worker_threads=1, worker_timeout=100)
    worker.start()
    try:
        with mutex.acquire(key), Stopwatch() as waited:
            wait.send()
            eventually(lambda: was_limited.is_set() or waited.seconds > 4)
            assert was_limited.is_set()
            eventually(lambda: not queued(conn, key))
    finally:
        worker.stop()
    eventually(lambda: not leftovers(conn, key))
