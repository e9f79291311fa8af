"""What `redismutex.telemetry` reports to OpenTelemetry."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import redis
import redis.asyncio
from celery import Celery
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader

from redismutex import (
    BlockTimeExceedError,
    LockLost,
    MutexConfigError,
    RedisMutex,
    _log,
    aio,
    telemetry,
    with_redismutex,
)
from redismutex.celery import MutexTask
from support.dropped_guards import assert_only_a_drop_is_logged
from support.processes import run_script
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENT, eventually

Read = Callable[[str], Any]


@pytest.fixture
def points(monkeypatch: pytest.MonkeyPatch) -> Read:
    """Reads the data points of a metric."""
    # So that the measuring ends with the test.
    monkeypatch.setattr(_log, "meter", None)
    reader = InMemoryMetricReader()
    telemetry.measure(MeterProvider([reader]))

    def points(name: str) -> Any:
        data = reader.get_metrics_data()
        scopes = [scope for resource in data.resource_metrics for scope in resource.scope_metrics] if data else []
        metrics = [metric for scope in scopes for metric in scope.metrics if metric.name == name]
        return [point for metric in metrics for point in metric.data.data_points]

    return points


@pytest.fixture
def read(points: Read) -> Read:
    """Reads a metric of the label `import`: a number, or how many there are in a histogram."""

    def read(name: str) -> Any:
        for point in points(name):
            if point.attributes == {"label": "import"}:
                return point.value if hasattr(point, "value") else point.count
        return 0

    return read


def test_holds_and_waits_are_measured(conn: redis.StrictRedis, key: str, transport: str, read: Read) -> None:
    mutex = RedisMutex(conn, label="import", transport=transport, **PATIENT)  # type: ignore[arg-type]
    guard = mutex.acquire(key)
    waiter = threading.Thread(target=lambda: mutex.acquire(key).release())
    waiter.start()
    eventually(lambda: read("redismutex.waiting") == 1)
    assert (read("redismutex.held"), read("redismutex.hold")) == (1, 0)
    guard.release()
    waiter.join()
    assert (read("redismutex.held"), read("redismutex.waiting")) == (0, 0)
    assert (read("redismutex.wait"), read("redismutex.hold")) == (2, 2)


def test_every_end_of_a_hold_is_measured_once(conn: redis.StrictRedis, key: str, read: Read) -> None:
    mutex = RedisMutex(conn, label="import", **PATIENT)
    mutex.acquire(f"{key}:thrown away")
    mutex.acquire(f"{key}:leaked").leak()
    with pytest.raises(LockLost), mutex.acquire_lock(f"{key}:lost"):
        conn.delete(f"{key}:lost")
    eventually(lambda: read("redismutex.held") == 0)
    assert (read("redismutex.hold"), read("redismutex.lost")) == (3, 1)


COLLECTED = """
import gc, sys
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from redismutex import RedisMutex, telemetry
url, key = sys.argv[1:]
reader = InMemoryMetricReader()
telemetry.measure(MeterProvider([reader]))
mutex = RedisMutex(url, block_time=45, expiry=60)
# Each round moves the garbage collection one allocation further into the export.
for number in range(1, 150):
    gc.disable()
    gc.collect(0)
    cycle = [mutex.acquire(f"{key}:{number}")]
    cycle.append(cycle)
    del cycle
    gc.set_threshold(gc.get_count()[0] + number)
    gc.enable()
    reader.get_metrics_data()
print("exported")
"""


def test_guard_that_is_collected_during_an_export_does_not_deadlock(server, key):
    ended = run_script(COLLECTED, server.url, key)
    assert ended.stdout == "exported\n", ended.stderr
    assert_only_a_drop_is_logged(ended.stderr)


def test_several_keys_are_one_wait_and_a_reentered_lock_is_one_hold(conn, key, read):
    mutex = RedisMutex(conn, label="import", reentrant=True, **PATIENT)
    with mutex.acquire_all([key, f"{key}:2"]):
        assert read("redismutex.wait") == 1
        with mutex.acquire(key):
            assert read("redismutex.held") == 2
    assert (read("redismutex.held"), read("redismutex.hold")) == (0, 2)


def test_runs_of_once_are_measured(conn: redis.StrictRedis, key: str, read: Read) -> None:
    mutex = RedisMutex(conn, label="import", **PATIENT)
    with mutex.once(key, 10**8):
        assert read("redismutex.held") == 1
    assert not mutex.once(key, 10**8)
    assert (read("redismutex.held"), read("redismutex.hold")) == (0, 1)


FLIGHT_METRICS = [f"redismutex.{name}" for name in ("wait", "acquired", "hold", "held", "waiting", "busy")]


def test_single_flights_are_measured(conn, key, transport, read):
    mutex = RedisMutex(conn, label="import", transport=transport, **PATIENT)
    for _ in range(2):
        assert mutex.get_or_compute(key, lambda: b"%d" % read("redismutex.held"), LONG_LEASE) == b"1"
    assert [read(name) for name in FLIGHT_METRICS] == [2, 1, 1, 0, 0, 0]


async def test_single_flights_of_tasks_are_measured(server, key, transport, read):
    client = redis.asyncio.from_url(server.url)
    mutex = aio.RedisMutex(client, label="import", transport=transport, **PATIENT)
    for _ in range(2):
        assert await mutex.get_or_compute(key, lambda: b"%d" % read("redismutex.held"), LONG_LEASE) == b"1"
    assert [read(name) for name in FLIGHT_METRICS] == [2, 1, 1, 0, 0, 0]
    await client.aclose()


def test_an_adopted_lock_is_measured(conn, key, read):
    given = RedisMutex(conn, **PATIENT).acquire(key)
    given.leak()
    with RedisMutex(conn, label="import", **PATIENT).adopt(key, given.value):
        assert read("redismutex.held") == 1
    assert [read(f"redismutex.{name}") for name in ("held", "hold", "wait")] == [0, 1, 0]


def test_locks_of_tasks_are_measured(server: Server, key: str, read: Read) -> None:
    async def run() -> None:
        mutex = aio.RedisMutex(f"redis://localhost:{server.port}", label="import", **PATIENT)
        async with mutex.acquire(key):
            assert (read("redismutex.held"), read("redismutex.waiting")) == (1, 0)
            waiter = asyncio.ensure_future(mutex.try_acquire(key))
            assert await waiter is None
        with pytest.raises(LockLost):
            async with mutex.acquire(key) as guard:
                await mutex.release_by_force(guard.key)

    asyncio.run(run())
    assert [read(f"redismutex.{name}") for name in ("held", "hold", "lost")] == [0, 2, 1]


def test_waits_that_end_without_the_lock_are_counted(server: Server, key: str, read: Read) -> None:
    url = f"redis://localhost:{server.port}"
    mutex = RedisMutex(url, label="import", **PATIENT)

    async def wait() -> None:
        with pytest.raises(BlockTimeExceedError):
            await aio.RedisMutex(url, label="import").acquire(key, block_time=0.05)

    with mutex.acquire(key), ThreadPoolExecutor() as pool:
        other = RedisMutex(url, label="import", **PATIENT)
        assert isinstance(pool.submit(other.acquire, key, block_time=0.05).exception(), BlockTimeExceedError)
        assert pool.submit(other.try_acquire, key).result() is None
        pool.submit(asyncio.run, wait()).result()
    assert [read(f"redismutex.{name}") for name in ("wait", "busy", "acquired", "waiting")] == [4, 3, 1, 0]


def test_buckets_begin_at_100_microseconds(conn: redis.StrictRedis, key: str, points: Read) -> None:
    RedisMutex(conn, **PATIENT).acquire(key).release()
    for name in ("redismutex.wait", "redismutex.hold"):
        (point,) = points(name)
        assert point.explicit_bounds[0] == 0.0001
        assert point.explicit_bounds[-1] >= 3600


def test_series_are_bounded(conn: redis.StrictRedis, key: str, points: Read) -> None:
    mutex = RedisMutex(conn, **PATIENT)
    for number in range(300):
        mutex.label = f"order {number}"
        mutex.acquire(key).release()
    counts = {point.attributes["label"]: point.count for point in points("redismutex.hold")}
    assert (len(counts), counts["others"]) == (257, 44)


def test_celery_task_has_one_series(conn: redis.StrictRedis, points: Read) -> None:
    app = Celery(set_as_current=False)

    @app.task(base=MutexTask, mutex_conn=conn, name="feed", shared=False)
    def feed() -> None: ...

    for task_id in (None, None, "order-17"):
        feed.apply(task_id=task_id).get()
    feed()
    assert [(point.attributes, point.count) for point in points("redismutex.hold")] == [({"label": "feed"}, 4)]


def test_calls_without_a_lock_are_counted(own_server, read):
    server = own_server()
    server.kill()
    call = with_redismutex(server.url, "key", label="import", on_unavailable="run")(lambda: "done")
    assert [call() for _ in range(3)] == ["done"] * 3
    assert (read("redismutex.ran_without_lock"), read("redismutex.unavailable")) == (3, 3)


def test_denied_user_counts_as_unavailable(own_server: Callable[..., Server], transport: str, read: Read) -> None:
    server = own_server()
    server.client().execute_command("ACL", "SETUSER", "app", "on", ">secret", "~app:*", "&*", "+@all")
    client = server.client(username="app", password="secret")
    mutex = RedisMutex(client, label="import", transport=transport, **PATIENT)  # type: ignore[arg-type]
    with pytest.raises(MutexConfigError):
        mutex.acquire("foreign")
    assert read("redismutex.unavailable") == 1
