"""How `Lock` reads its client's `Retry`."""

from __future__ import annotations

import asyncio
import contextlib
import math
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from decimal import Decimal
from functools import partial
from unittest import mock

import pytest
import redis
import redis.asyncio
from redis.backoff import ConstantBackoff, ExponentialBackoff, NoBackoff
from redis.retry import Retry

from redismutex import Lock, aio
from support.relay import Relay
from support.waiting import PATIENCE, Stopwatch, done, eventually

HOST, HOUR = "127.0.0.1", 3600
# Longer than `PATIENCE`.
LONG = ConstantBackoff(1), 60


class NeedsReset:
    def reset(self):
        self.seconds = 0.25

    def compute(self, failures):
        return self.seconds


class Uncopyable(NeedsReset):
    def __init__(self):
        self.lock = threading.Lock()


def client_with(port, retry, **settings):
    """`Redis` itself would copy the `Retry` at once."""
    return redis.Redis(connection_pool=redis.ConnectionPool(host=HOST, port=port, retry=retry, **settings))


def use(lock):
    assert lock.acquire(blocking=False)
    assert lock.owned() and lock.reacquire()
    lock.release()


ODD_RETRIES = {
    **{f"count {count!r}": Retry(ExponentialBackoff(), count) for count in (3.0, "3", None, Decimal(3), [3])},
    "infinite count": Retry(ExponentialBackoff(), math.inf),
    "count is NaN": Retry(ExponentialBackoff(), math.nan),
    "huge count": Retry(ConstantBackoff(1), 10**400),
    **{
        f"sleep {sleep!r}": Retry(ConstantBackoff(sleep), 3)
        for sleep in ("1", None, -1, math.nan, math.inf, Decimal(1), timedelta(seconds=1))
    },
    "no cap": Retry(ExponentialBackoff(cap=None), 3),
    "cap is NaN": Retry(ExponentialBackoff(cap=math.nan), 3),
    "backoff needs reset": Retry(NeedsReset(), 3),
    "backoff has a lock": Retry(Uncopyable(), 3),
    "backoff is a number": Retry(1, 3),
    "backoff is a mock": Retry(mock.MagicMock(), 3),
    "one error without a tuple": Retry(NoBackoff(), 3, redis.ConnectionError),
    "error is no class": Retry(NoBackoff(), 3, ("ConnectionError",)),
    "a mock": mock.MagicMock(),
    "a number": 3,
}


@pytest.mark.parametrize("name", ODD_RETRIES)
def test_odd_retry_works_at_a_healthy_server(server, key, name):
    use(Lock(client_with(server.port, ODD_RETRIES[name], socket_timeout=PATIENCE), key, HOUR))


def test_odd_retry_does_not_hide_the_error_of_an_outage(quiet_server):
    quiet_server.kill()

    def fails(retry):
        with pytest.raises(redis.ConnectionError):
            Lock(client_with(quiet_server.port, retry), "key", HOUR, reply_timeout=0.5).acquire(blocking=False)

    with ThreadPoolExecutor(len(ODD_RETRIES)) as pool:
        list(pool.map(fails, ODD_RETRIES.values()))


@pytest.mark.timed
def test_own_backoff_is_asked_only_after_a_failure_and_as_a_copy(quiet_server):
    calls = []

    class Watched(NeedsReset):
        def __deepcopy__(self, memo):
            calls.append("copy")
            return Watched()

        def compute(self, failures):
            calls.append(self)
            return super().compute(failures)

    backoff = Watched()
    lock = Lock(client_with(quiet_server.port, Retry(backoff, 4)), "key", HOUR)
    use(lock)
    assert calls == []
    quiet_server.kill()
    began = time.monotonic()
    with Stopwatch() as watch, pytest.raises(redis.ConnectionError):
        lock.acquire(blocking=False)
    assert time.monotonic() - began >= 1 and watch.seconds < PATIENCE / 2
    assert calls and backoff not in calls


def async_lock(port, backoff, retries, *arguments, **settings):
    client = redis.asyncio.Redis(host=HOST, port=port, retry=redis.asyncio.retry.Retry(backoff, retries))
    return aio.Lock(client, *arguments, **settings)


@pytest.mark.timed
async def test_short_backoff_of_the_user_ends_each_call_soon_and_the_release_goes_on(own_server):
    server = own_server("--save", "3600 1000000")
    client = client_with(server.port, Retry(NeedsReset(), 2))
    calls = []
    for name, timeout, method in (
        ("timed", HOUR, "release"),
        ("renewed", None, "release"),
        ("kept", HOUR, "reacquire"),
    ):
        lock = Lock(client, name, timeout, thread_local=False)
        of_loop = async_lock(server.port, NeedsReset(), 2, f"async {name}", timeout)
        assert lock.acquire() and await of_loop.acquire()
        calls += [partial(asyncio.to_thread, getattr(lock, method)), getattr(of_loop, method)]
    server.process.terminate()
    server.process.wait()
    with Stopwatch() as watch:
        outcomes = await asyncio.gather(*(done(call()) for call in calls), return_exceptions=True)
    assert all(isinstance(outcome, redis.ConnectionError) for outcome in outcomes), outcomes
    assert watch.seconds < PATIENCE / 2
    server.start()
    await asyncio.to_thread(eventually, lambda: not client.exists("timed", "async timed"))


@pytest.mark.timed
async def test_long_backoff_of_the_user_outlasts_a_restart_in_asyncio(own_server):
    server = own_server("--save", "3600 1000000")
    locks = [
        async_lock(server.port, NeedsReset(), 240, name, HOUR, after_failover="grant_at_once") for name in "ab"
    ]
    assert all([await lock.acquire() for lock in locks])
    server.process.terminate()
    server.process.wait()
    calls = asyncio.gather(locks[0].release(), locks[1].reacquire())
    # A release is retried for 2 s with any client.
    await asyncio.sleep(2.5)
    await asyncio.to_thread(server.start)
    assert await calls == [None, True]
    assert [client_with(server.port, None).exists(name) for name in "ab"] == [0, 1]


@pytest.mark.timed
def test_release_waits_for_a_load(own_server):
    server = own_server("--save", "3600 1000000", "--rdbcompression", "no")
    lock = Lock(client_with(server.port, Retry(*LONG)), "key", HOUR)
    assert lock.acquire()
    server.client().eval("for i = 1, 60 do redis.call('set', i, string.rep('x', 2048)) end", 0)
    server.options += ("--key-load-delay", "100000", "--loading-process-events-interval-bytes", "1024")
    server.process.terminate()
    server.process.wait()
    server.start()
    began = time.monotonic()
    lock.release()
    assert time.monotonic() - began > 2, "a release is retried that long for any client"


@pytest.mark.timed
def test_slow_link_keeps_its_connection_with_a_short_socket_timeout(quiet_server):
    """The round trip takes more than half of the timeout."""
    admin = quiet_server.client()
    before = admin.info()["total_connections_received"]
    with Relay(quiet_server.port, round_trip=1.6) as link:
        lock = Lock(client_with(link.port, None, socket_timeout=3.1), "key", HOUR)
        # The relay accepts at once, so the round trip of TCP counts as silence of the server.
        with contextlib.suppress(redis.TimeoutError):
            lock.locked()
        for _ in range(2):
            assert lock.acquire()
            lock.release()
    assert admin.info()["total_connections_received"] - before == 1


@pytest.mark.timed
def test_every_call_outlasts_a_restart_whatever_errors_and_backoff_its_retry_has(own_server):
    server = own_server("--save", "3600 1000000")
    calls = []
    for retry in Retry(*LONG, (redis.ResponseError,)), Retry(NeedsReset(), 240):
        client = client_with(server.port, retry)
        for method in Lock.release, Lock.reacquire, partial(Lock.extend, additional_time=1), Lock.locked:
            lock = Lock(client, str(len(calls)), HOUR, thread_local=False, after_failover="grant_at_once")
            assert lock.acquire()
            calls.append(partial(method, lock))
    server.process.terminate()
    server.process.wait()
    with ThreadPoolExecutor(len(calls)) as pool:
        running = [pool.submit(call) for call in calls]
        # A release is retried for 2 s with any client.
        time.sleep(2.5)
        server.start()
        assert [call.result() for call in running] == [None, True, True, True] * 2


def test_own_backoff_has_no_effect_at_a_healthy_server(server, key, capsys):
    calls = []
    for compute in (
        lambda self, failures: print("retrying"),
        lambda self, failures: sys.stdout.write("retrying"),
        lambda self, failures: calls.append(failures),
        lambda self, failures, calls=calls: calls.append(failures),
        lambda self, failures: self.calls.append(failures),
        lambda self, failures: self.reports[0](failures),
    ):
        kind = type("Reports", (NeedsReset,), {"compute": compute, "calls": calls, "reports": [calls.append]})
        use(Lock(client_with(server.port, Retry(kind(), 3), socket_timeout=PATIENCE), key, HOUR))
    assert calls == [] and capsys.readouterr().out == ""
