"""Single flight in ordinary trouble: failed computations, invalidation, and a server that is away."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import pytest
import redis.asyncio
from redis.backoff import NoBackoff
from redis.retry import Retry

from redismutex import (
    BlockTimeExceedError,
    MutexConfigError,
    MutexLockError,
    MutexUnavailableError,
    RedisMutex,
    aio,
    single_flight,
)
from redismutex._patterns import lockless
from support.locks import leftovers, queued
from support.waiting import LONG_LEASE, PATIENCE, eventually, eventually_async

# A call that waits for the server, or for a lease, takes longer than a test waits.
LONG = {"expiry": LONG_LEASE, "block_time": LONG_LEASE}


@pytest.fixture(autouse=True)
def _no_known_outage():
    """A server may get the port of one that an earlier test has killed."""
    lockless.outages().clear()


def never():
    pytest.fail("this caller must not compute")


def impatient(server):
    """A client that reports an outage, instead of hanging or retrying for seconds."""
    return server.client(socket_timeout=3, retry=Retry(NoBackoff(), 0))


def in_time(call, *args, **kwargs):
    begin = time.monotonic()
    result = call(*args, **kwargs)
    assert time.monotonic() - begin < PATIENCE
    return result


@pytest.mark.parametrize("end", ["release", "expire"])
def test_newest_waiter_at_the_head_of_the_queue_computes(server, conn, key, end):
    def connect():
        return RedisMutex(server.client(), transport="client", **LONG)

    guard, calls = connect().acquire(key), []
    with ThreadPoolExecutor(5) as pool:
        for name in b"oldest", b"middle", b"newest", None, b"behind a plain waiter":
            mutex = connect()
            call = (mutex.get_or_compute, key, name.strip, 600) if name else (mutex.acquire, key)
            calls.append(pool.submit(*call))
            eventually(lambda: queued(conn, key) == len(calls))
        if end == "release":
            guard.release()
        else:
            guard.leak()
            conn.delete(key)
            assert connect().try_acquire(key) is None
        calls.pop(3).result(PATIENCE).release()
        assert [call.result(PATIENCE) for call in calls] == [b"newest"] * 4


async def test_newest_task_of_a_process_computes_after_a_cancellation(server, conn, key, transport):
    client = redis.asyncio.from_url(server.url)
    # With a long `delay`, a polling waiter counts as alive through a stall.
    mutex = aio.RedisMutex(client, transport=transport, delay=10, **LONG)
    began = asyncio.Event()
    first = asyncio.ensure_future(mutex.get_or_compute(key, lambda: began.set() or asyncio.Event().wait()))
    # A caller that has not read its grant yet would pass the lock to a newer one.
    await eventually_async(began.is_set)
    calls = []
    for name in b"oldest", b"middle", b"newest":
        calls.append(asyncio.ensure_future(mutex.get_or_compute(key, name.strip, 600)))
        await asyncio.sleep(0)
        await eventually_async(lambda: queued(conn, key) == (1 if transport == "native" else len(calls)))
    first.cancel()
    assert await asyncio.wait_for(asyncio.gather(*calls), PATIENCE) == [b"newest"] * 3
    await eventually_async(lambda: not leftovers(conn, key))
    await client.aclose()


def test_default_wait_outlasts_the_lease_of_a_dead_caller(conn, key):
    def call(transport):
        # The default lease, which is longer than the default `block_time`.
        conn.set(f"{key}:{transport}", "~flight:dead", ex=7)
        return RedisMutex(conn, transport=transport).get_or_compute(f"{key}:{transport}", lambda: b"served")

    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(call, ["native", "client"])) == [b"served"] * 2


def test_timeout_names_the_computation_and_the_remedy(conn, key, transport):
    conn.set(key, "~flight:slow", ex=LONG_LEASE)
    with pytest.raises(BlockTimeExceedError, match=r"a computation was running.*raise block_time"):
        RedisMutex(conn, transport=transport).get_or_compute(key, never, block_time=0.05)


@pytest.mark.parametrize("name", ["{}", "a{{b}}{}", "}}{}"])
def test_invalidate_drops_the_result_and_overtakes_a_computation(conn, key, transport, name):
    mutex, key = RedisMutex(conn, transport=transport, prefix="p:", **LONG), name.format(key)

    def overtaken():
        holder = mutex.holder(key).value
        mutex.invalidate(key)
        assert mutex.holder(key).value == holder
        return b"old"

    mutex.invalidate(key)
    assert mutex.get_or_compute(key, lambda: b"first", 600) == b"first"
    mutex.invalidate(key)
    assert mutex.get_or_compute(key, overtaken, 600) == b"old"
    assert mutex.get_or_compute(key, lambda: b"new", 600) == b"new"
    assert mutex.get_or_compute(key, never) == b"new"
    assert all(conn.ttl(name) <= 600 for name in conn.keys(f"*{key}*:result"))


async def test_decorated_functions_and_methods_can_be_invalidated(server, key):
    rows = {1: "old", 2: "old"}

    class Table:
        @single_flight(server.url, lambda self, user: f"{key}:{user}", ttl=600, **LONG)
        def read(self, user):
            return rows[user]

    @single_flight(server.url, lambda user: f"{key}:{user}", ttl=600, **LONG)
    async def read(user):
        return rows[user]

    table = Table()
    assert (await read(1), table.read(2)) == ("old", "old")
    rows.update({1: "new", 2: "new"})
    await read.invalidate(user=1)
    assert (await read(1), table.read(2)) == ("new", "old")
    table.read.invalidate(table, 2)
    assert table.read(2) == "new"


def test_ttl_may_depend_on_the_result(conn, key):
    mutex = RedisMutex(conn, **LONG)
    assert mutex.get_or_compute(key, lambda: b"-3", ttl=int) == b"-3"
    assert mutex.get_or_compute(key, lambda: b"-4", ttl=lambda result: Decimal(result.decode())) == b"-4"
    assert mutex.get_or_compute(key, lambda: b"900", ttl=int) == b"900"
    assert 600 < conn.ttl(f"redismutex:{{{key}}}:result") <= 900

    @single_flight(conn, key + "2", ttl=lambda token: token["expires_in"], **LONG)
    def token():
        return {"expires_in": 300}

    assert token() == {"expires_in": 300}
    assert 100 < conn.ttl(f"redismutex:{{{key}2}}:result") <= 300
    with pytest.raises(TypeError, match="ttl"):
        mutex.get_or_compute(key + "3", lambda: b"", ttl=lambda _: None)


def fill(server):
    server.client().config_set("maxmemory", 1)


def freeze(server):
    server.signal("SIGSTOP")


def kill(server):
    server.kill()


@pytest.mark.timed
@pytest.mark.parametrize("fault", [fill, freeze, kill])
def test_value_that_cannot_be_stored_is_returned_with_on_lost_log(own_server, key, transport, fault, caplog):
    server = own_server()
    mutex = RedisMutex(impatient(server), transport=transport, on_lost="log", **LONG)
    assert in_time(mutex.get_or_compute, key, lambda: fault(server) or b"value") == b"value"
    assert "not stored" in caplog.text


@pytest.mark.timed
@pytest.mark.parametrize("fault", [fill, freeze, kill])
def test_callers_share_a_computation_without_the_server(own_server, key, transport, fault, caplog):
    server, computed, finish = own_server(), [], threading.Event()
    mutex = RedisMutex(impatient(server), transport=transport, on_unavailable="compute", **LONG)

    def compute():
        computed.append(1)
        assert finish.wait(PATIENCE)
        return b"value"

    fault(server)
    with ThreadPoolExecutor(4) as pool:
        calls = [pool.submit(mutex.get_or_compute, key, compute) for _ in range(4)]
        eventually(lambda: sum(map(len, lockless.flights().values())) == 4)
        finish.set()
        assert [call.result(PATIENCE) for call in calls] == [b"value"] * 4
    assert computed == [1]
    # A second for each call would be too long.
    in_time(lambda: [mutex.get_or_compute(f"{key}:{number}", bytes) for number in range(100)])
    assert caplog.text.count("without the lock") == 1

    if fault is kill:
        server.start()
    server.signal("SIGCONT")
    server.client().config_set("maxmemory", 0)
    server.client().set(f"redismutex:{{{key}}}:result", "1 0 stored")
    eventually(lambda: mutex.get_or_compute(key, bytes) == b"stored")


async def test_newest_task_takes_over_a_computation_without_the_server(own_server, key):
    server = own_server()
    kill(server)

    @single_flight(server.url, lambda name: key, on_unavailable="compute", **LONG)
    async def page(name):
        return name or await asyncio.Event().wait()

    calls = []
    for name in "", "oldest", "newest":
        calls.append(asyncio.ensure_future(page(name)))
        await eventually_async(lambda: sum(map(len, lockless.flights().values())) == len(calls))
    calls.pop(0).cancel()
    assert await asyncio.gather(*calls) == ["newest"] * 2


def test_failover_pause_delays_no_computation_that_may_go_without_the_lock(own_server, key):
    server = own_server()
    mutex = RedisMutex(server.url, **LONG)
    mutex.acquire(key).release()
    server.kill()
    server.start()
    with pytest.raises(MutexUnavailableError):
        mutex.get_or_compute(key, never, block_time=0)
    assert in_time(mutex.get_or_compute, key, lambda: b"value", on_unavailable="compute") == b"value"
    with pytest.raises(MutexConfigError, match="'raise' or 'compute'"):
        mutex.get_or_compute(key, never, on_unavailable="ignore")


@pytest.mark.timed
def test_busy_reply_ends_an_outage_of_the_client_transport(quiet_server, key):
    client = quiet_server.client(socket_timeout=1, retry=Retry(NoBackoff(), 0))
    mutex = RedisMutex(client, transport="client", on_unavailable="compute", blocking=False)
    quiet_server.client().set(key, "~flight:other", ex=10 * LONG_LEASE)

    def is_busy():
        try:
            mutex.get_or_compute(key, lambda: b"without the lock")
        except MutexLockError:
            return True
        return False

    quiet_server.signal("SIGSTOP")
    assert not is_busy()
    quiet_server.signal("SIGCONT")
    eventually(is_busy)
    assert [is_busy() for _ in range(3)] == [True] * 3
