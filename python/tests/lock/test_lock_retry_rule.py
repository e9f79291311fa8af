"""How `Lock` reads its client's `Retry`. `slow/lock_patience.py` checks that with each real version."""

from __future__ import annotations

import contextlib
import math
import random
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from decimal import Decimal
from unittest import mock

import pytest
import redis
from redis.backoff import ConstantBackoff, ExponentialBackoff, NoBackoff
from redis.retry import Retry

from redismutex import Lock
from support.relay import Relay
from support.waiting import PATIENCE, Stopwatch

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


@pytest.mark.timed
def test_refusal_that_the_client_does_not_retry_ends_a_call_soon(quiet_server, monkeypatch):
    """redis-py 7.1 does not retry a refused connection, although it waits for a server that loads."""
    monkeypatch.setattr(redis, "VERSION", (7, 1, 0))
    retries = Retry(*LONG), Retry(*LONG, (redis.ResponseError,))
    held = [Lock(client_with(quiet_server.port, it), repr(it), HOUR, thread_local=False) for it in retries]
    free = [Lock(client_with(quiet_server.port, it), "free", HOUR, blocking=False) for it in retries]
    assert all(lock.acquire() for lock in held)
    quiet_server.kill()
    with Stopwatch() as watch, ThreadPoolExecutor(4) as pool:
        calls = [pool.submit(lock.release) for lock in held] + [pool.submit(lock.acquire) for lock in free]
        assert all(isinstance(call.exception(), redis.ConnectionError) for call in calls)
    assert watch.seconds < PATIENCE / 2


@pytest.mark.timed
def test_release_waits_for_a_load_although_its_client_does_not_retry_a_refusal(own_server, monkeypatch):
    monkeypatch.setattr(redis, "VERSION", (7, 1, 0))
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
def test_holder_outlasts_a_restart_if_its_client_lists_connection_error(own_server, monkeypatch):
    """redis-py 5 does not retry a refused connection for that setting, but its user has asked."""
    monkeypatch.setattr(redis, "VERSION", (5, 3, 1))
    server = own_server("--save", "3600 1000000")
    client = client_with(server.port, Retry(*LONG), retry_on_error=[redis.ConnectionError])
    locks = [Lock(client, name, HOUR, thread_local=False, after_failover="grant_at_once") for name in "abc"]
    assert all(lock.acquire() for lock in locks)
    server.process.terminate()
    server.process.wait()
    with ThreadPoolExecutor(3) as pool:
        calls = [pool.submit(locks[0].release), pool.submit(locks[1].reacquire), pool.submit(locks[2].extend, 1)]
        # `extend` begins with a read, which must outlast a read that begins later.
        time.sleep(0.5)
        with Stopwatch() as watch, pytest.raises(redis.ConnectionError):
            Lock(client, "free", HOUR).locked()
        server.start()
        assert [call.result() for call in calls] == [None, True, True]
    assert watch.seconds < PATIENCE / 2


class Jittered(NeedsReset):
    def compute(self, failures):
        return min(random.uniform(0, math.pow(2, failures)), self.seconds)


class Listed(NeedsReset):
    def __init__(self):
        self.sleeps = [0.1, 0.2, 0.3]

    def compute(self, failures):
        return self.sleeps.pop()


@pytest.mark.timed
def test_release_and_new_lease_follow_a_short_backoff_of_the_user(quiet_server):
    listed = Listed()
    calls = []
    for backoff in (NeedsReset(), Jittered(), listed):
        for method in (Lock.release, Lock.reacquire):
            lock = Lock(
                client_with(quiet_server.port, Retry(backoff, 3)), str(len(calls)), HOUR, thread_local=False
            )
            assert lock.acquire()
            calls.append((method, lock))
    quiet_server.kill()
    with Stopwatch() as watch, ThreadPoolExecutor(len(calls)) as pool:
        failed = [pool.submit(*call) for call in calls]
        assert all(isinstance(call.exception(), redis.ConnectionError) for call in failed)
    assert watch.seconds < PATIENCE / 2
    assert listed.sleeps == Listed().sleeps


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
