"""Bounds on the Python calls and the script calls of `Lock` and `acquire_all`."""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import redis.asyncio

from redismutex import Lock, RedisMutex, aio
from support.host import unix_only
from support.locks import requests
from support.servers import port_of
from support.waiting import PATIENT

HOUR = 3600
#: The cheapest round counts. The first fills caches, and any other may happen to restart the idle
#: thread of the log, or to set a timer.
ROUNDS = 5


@pytest.fixture(autouse=True)
def without_frameworks(monkeypatch):
    """An earlier test may have imported Django or SQLAlchemy, whose transactions each lock then watches."""
    for module in "django.db", "sqlalchemy.engine":
        monkeypatch.delitem(sys.modules, module, raising=False)


@contextmanager
def python_calls() -> Iterator[list[str]]:
    """The names of the package's functions that this thread calls or resumes."""
    calls: list[str] = []

    def record(frame, event, _):
        if event == "call" and frame.f_globals.get("__name__", "").startswith("redismutex."):
            calls.append(frame.f_code.co_name)

    before = sys.getprofile()
    # The finalizers of earlier tests would count too.
    gc.disable()
    sys.setprofile(record)
    try:
        yield calls
    finally:
        sys.setprofile(before)
        gc.enable()


@pytest.mark.parametrize("timeout", [HOUR, None])
def test_new_lock_makes_few_calls(conn, key, timeout):
    rounds = []
    for _ in range(ROUNDS):
        with python_calls() as making:
            lock = conn.lock(key, timeout=timeout, lock_class=Lock)
        with python_calls() as using, lock:
            pass
        rounds.append((making, using))
    making, using = (min(calls, key=len) for calls in zip(*rounds))
    assert len(making) <= 15, making
    assert len(using) <= (50 if timeout else 75), using
    assert "native_settings" not in using


async def test_new_asyncio_lock_makes_few_calls(server, key):
    async with redis.asyncio.from_url(server.url) as client:
        for _ in range(2):
            with python_calls() as making:
                lock = client.lock(key, timeout=HOUR, lock_class=aio.Lock)
            with python_calls() as using:
                async with lock:
                    pass
    assert len(making) <= 15, making
    assert "identity" not in using
    assert "release_steps" not in using and using.count("drive") <= 2, using


def test_calls_for_each_key_do_not_grow_with_the_keys(conn, key):
    mutex, per_key = RedisMutex(conn, **PATIENT), []
    for count in 50, 500:
        outer, inner = ([f"{key}:{name}:{number}" for number in range(count)] for name in "ab")
        with python_calls() as calls, mutex.acquire_all(outer), mutex.acquire_all(inner):
            pass
        per_key.append(len(calls) / count)
    assert per_key[1] <= per_key[0]


@pytest.mark.parametrize("reentrant", [False, True])
def test_thread_locks_many_keys_by_few_scripts(quiet_conn, reentrant):
    mutex, keys = RedisMutex(quiet_conn, reentrant=reentrant, **PATIENT), range(1000)
    with mutex.acquire_all(keys):
        assert quiet_conn.exists(*keys) == 1000
    assert requests(quiet_conn) < 100
    assert quiet_conn.exists(*keys) == 0


async def test_task_locks_many_keys_by_few_scripts(quiet_server, quiet_conn):
    async with aio.RedisMutex(quiet_server.url, **PATIENT).acquire_all(range(1000)):
        assert quiet_conn.exists(*range(1000)) == 1000
    assert requests(quiet_conn) < 100
    assert quiet_conn.exists(*range(1000)) == 0


@unix_only
@pytest.mark.parametrize("topology", ["conn", "sentinel", "cluster"])
def test_new_objects_do_not_inspect_their_client_again(request, topology, key):
    client = request.getfixturevalue(topology)
    if topology == "sentinel":
        client = redis.Sentinel([("127.0.0.1", client[0])]).master_for("it")
    elif topology == "cluster":
        client = redis.RedisCluster("127.0.0.1", port_of(client))
    for _ in range(2):
        with python_calls() as calls:
            Lock(client, key, HOUR), RedisMutex(client)
    assert len(calls) <= 30 and "from_client" not in calls, calls


def test_free_lock_makes_three_writes(quiet_conn):
    def writes(lock):
        before = quiet_conn.info()["rdb_changes_since_last_save"]
        with lock():
            pass
        return quiet_conn.info()["rdb_changes_since_last_save"] - before

    mutex = RedisMutex(quiet_conn, **PATIENT)
    assert writes(lambda: Lock(quiet_conn, "timed", 7)) == 3
    assert writes(lambda: RedisMutex(quiet_conn).acquire("default")) == 3
    # The first longer lease of a family is declared too.
    assert writes(lambda: mutex.acquire("long:1")) > 3
    assert writes(lambda: mutex.acquire("long:2")) == 3
    assert writes(lambda: Lock(quiet_conn, "long:3", 60)) == 3


def log_in(connection):
    connection.on_connect()


@pytest.mark.parametrize("why", ["hook", "cluster's hook", "asked for"])
def test_client_transport_does_not_inspect_its_client_again(request, server, key, why):
    if why == "cluster's hook":
        port = port_of(request.getfixturevalue("cluster"))
        client = redis.RedisCluster("127.0.0.1", port, redis_connect_func=log_in)
    else:
        client = server.client(redis_connect_func=log_in if why == "hook" else None)
    for _ in range(2):
        with python_calls() as calls, Lock(client, key, HOUR, transport="client" if why == "asked for" else "auto"):
            pass
    assert {"from_client", "profile", "is_unmodified", "is_mocked"}.isdisjoint(calls) and len(calls) <= 175, calls


async def test_asyncio_client_transport_does_not_inspect_its_client_again(server, key):
    async def hook(connection):
        await connection.on_connect()

    async with redis.asyncio.from_url(server.url, redis_connect_func=hook) as client:
        for _ in range(2):
            with python_calls() as calls:
                async with aio.Lock(client, key, HOUR):
                    pass
    assert {"from_client", "profile", "is_unmodified", "is_mocked"}.isdisjoint(calls), calls
