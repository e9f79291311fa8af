"""The private names of redis-py and valkey-py mean what the package takes them for, and their loss
only warns. A warning that a test does not expect fails it."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import random
from importlib import import_module
from types import ModuleType

import pytest

from redismutex import Lock, RedisMutex
from redismutex._borrowed import redis_py
from redismutex._redis_py import is_client, may_be_open, overrides, topology
from support.changed_library import renamed, warns_once

CLIENTS = {"redis": "Redis", "valkey": "Valkey"}
EXPONENTIAL = ["ExponentialBackoff", "FullJitterBackoff", "EqualJitterBackoff", "ExponentialWithJitterBackoff"]


@pytest.fixture(params=CLIENTS)
def library(request) -> str:
    pytest.importorskip(request.param)
    return request.param


def part(library: str, module: str) -> ModuleType:
    """Skips the test for a version that is older than the module."""
    if library == "redis" and import_module("redis").VERSION < (4, 3):
        return pytest.importorskip(f"redis.{module}")
    return import_module(f"{library}.{module}")


def client_of(library, server, **settings):
    return getattr(import_module(library), CLIENTS[library]).from_url(server.url, **settings)


@pytest.mark.parametrize("module", ["retry", "asyncio.retry"])
async def test_retry_has_its_count_its_backoff_and_its_errors(library, module):
    backoff = part(library, "backoff").NoBackoff()
    retry = part(library, module).Retry(backoff, 3, (KeyError,))
    calls = []

    def fail():
        calls.append(None)
        raise KeyError

    with pytest.raises(KeyError):
        await retry.call_with_retry(fail, lambda _: asyncio.sleep(0) if "asyncio" in module else None)
    redis_py.check_retry(retry)
    assert redis_py.retries_of(retry) == len(calls) - 1 == 3
    assert redis_py.backoff_of(retry) is backoff


@pytest.mark.parametrize("name", [*EXPONENTIAL, "DecorrelatedJitterBackoff"])
def test_growth_gives_the_longest_sleeps_of_a_backoff(library, name, monkeypatch):
    kind = getattr(part(library, "backoff"), name, None)
    if kind is None and name == "ExponentialWithJitterBackoff":
        pytest.skip("only redis-py 5.3 and newer have it")
    monkeypatch.setattr(random, "uniform", lambda _, most: most)
    monkeypatch.setattr(random, "random", lambda: 1.0)
    backoff = kind(cap=50, base=2)
    redis_py.check_retry(part(library, "retry").Retry(backoff, 6))
    base, factor, cap = redis_py.growth_of(backoff)
    # The decorrelated one begins with its base, and the others with twice that.
    first = 0 if name == "DecorrelatedJitterBackoff" else 1
    assert [backoff.compute(n + 1) for n in range(6)] == [min(cap, base * factor ** (n + first)) for n in range(6)]


@pytest.mark.parametrize(
    ("names", "module", "backoff", "name"),
    [
        pytest.param(names, module, backoff, name, id=f"{backoff}-{name}")
        for names, module, backoff in [
            (redis_py.RETRY, "retry", "ExponentialBackoff"),
            *((redis_py.EXPONENTIAL_BACKOFF, "backoff", one) for one in EXPONENTIAL[:3]),
            (redis_py.DECORRELATED_BACKOFF, "backoff", "DecorrelatedJitterBackoff"),
        ]
        for name in names.by_library["redis"].names
    ],
)
def test_lock_warns_and_works_without_a_name_of_its_retry(library, server, key, names, module, backoff, name):
    modules = {one: part(library, one) for one in ("retry", "backoff")}
    modules[module] = renamed(f"{library}.{module}", name)
    retry = modules["retry"].Retry(getattr(modules["backoff"], backoff)(1, 0.1), 3)
    with warns_once(names.by_library[library], library, name):
        for _ in range(2):
            with client_of(library, server, retry=retry) as client, Lock(client, key, timeout=60) as lock:
                assert lock.owned()


def test_subclasses_without_the_names_are_no_changed_library(library):
    class OwnBackoff(part(library, "backoff").ExponentialBackoff):
        def __init__(self):
            pass

    class OwnRetry(part(library, "retry").Retry):
        def __init__(self):
            pass

    redis_py.check_retry(OwnRetry())
    redis_py.check_retry(part(library, "retry").Retry(OwnBackoff(), 1))
    assert (redis_py.retries_of(OwnRetry()), redis_py.growth_of(OwnBackoff())) == (0, None)


@pytest.mark.parametrize("module", ["sentinel", "asyncio.sentinel"])
async def test_forced_address_is_found_or_its_loss_is_reported(library, module):
    sentinel = part(library, module).Sentinel
    assert redis_py.SENTINEL.is_usable(sentinel)
    assert redis_py.forced_address(sentinel([])) is None
    if "force_master_ip" not in inspect.getsource(part(library, module)):
        # valkey-py and the older versions of redis-py have no such setting.
        return
    pool = sentinel([], force_master_ip="127.0.0.1").master_for("main").connection_pool
    assert "force_master_ip" in topology.from_sentinels(pool, set())
    pool = renamed(f"{library}.{module}", "_force_master_ip").Sentinel([]).master_for("main").connection_pool
    with warns_once(redis_py.SENTINEL.by_library[library], library, "_force_master_ip"):
        topology.from_sentinels(pool, set())


def test_patch_of_the_method_that_connects_is_noticed(library, server, monkeypatch):
    with client_of(library, server) as client:
        assert overrides.is_unmodified(client)
        kind = client.connection_pool.connection_class
        connect = getattr(kind, redis_py.CONNECT_METHOD)
        calls = []
        monkeypatch.setattr(kind, redis_py.CONNECT_METHOD, lambda self: calls.append(None) or connect(self))
        assert client.ping()
        assert calls
        assert not overrides.is_unmodified(client)


def test_mutex_warns_and_works_without_the_method_that_connects(library, server, key):
    kind = renamed(f"{library}.connection", "_connect").Connection
    with client_of(library, server) as client:
        client.connection_pool.connection_class = kind
        with warns_once(redis_py.CONNECTION.by_library[library], library, "_connect"):
            with RedisMutex(client).acquire(key) as guard:
                assert guard.is_valid()


async def test_pool_shows_its_idle_and_its_busy_connections(library, server):
    pool = part(library, "asyncio.connection").ConnectionPool.from_url(server.url)
    assert not may_be_open(pool)
    with contextlib.suppress(DeprecationWarning):
        # Only the older versions need the name of a command.
        connection = None
        connection = await pool.get_connection("PING")
    connection = connection or await pool.get_connection()
    assert may_be_open(pool)
    await pool.release(connection)
    assert may_be_open(pool)
    await pool.disconnect()
    assert not may_be_open(pool)


async def test_blocking_pool_of_asyncio_is_no_changed_library(library):
    assert not redis_py.pooled_connections(part(library, "asyncio.connection").BlockingConnectionPool())


@pytest.mark.parametrize("name", redis_py.ASYNCIO_POOL.by_library["redis"].names)
async def test_pool_without_a_list_counts_as_open(library, name):
    pool = renamed(part(library, "asyncio.connection").__name__, name).ConnectionPool()
    with warns_once(redis_py.ASYNCIO_POOL.by_library[library], library, name):
        assert may_be_open(pool)


async def test_node_shows_its_idle_connections(library, server):
    module = part(library, "asyncio.cluster")
    node = module.ClusterNode("127.0.0.1", server.port)
    idle = redis_py.idle_connections(node)
    await node.execute_command("PING")
    assert [one.is_connected for one in idle] == [True]
    taken = node.acquire_connection()
    assert not idle
    await taken.disconnect()
    with warns_once(redis_py.ASYNCIO_NODE.by_library[library], library, "_free"):
        assert not redis_py.idle_connections(
            renamed(module.__name__, "_free").ClusterNode("127.0.0.1", server.port)
        )


@pytest.mark.parametrize("module", ["client", "cluster", "asyncio.client", "asyncio.cluster"])
def test_pipelines_are_told_from_clients(library, module):
    members = vars(part(library, module))
    is_cluster = "cluster" in module
    client = members[CLIENTS[library] + ("Cluster" if is_cluster else "")]
    pipeline = members["ClusterPipeline" if is_cluster else "Pipeline"]

    def blank(kind):
        """A cluster client would connect. Its subclass has an `execute` of its own."""
        own = {"execute": lambda _: None, "__del__": lambda _: None}
        return object.__new__(type("Own", (kind,), own))

    # The cluster client of redis-py 4.1 runs no scripts.
    assert is_client(blank(client)) == hasattr(client, "evalsha")
    assert not is_client(blank(pipeline))


@pytest.mark.parametrize("module", ["client", "asyncio.client"])
async def test_alias_of_a_method_does_not_make_a_pipeline(library, module):
    """On Python 3.9, an asyncio client needs an event loop when it is made."""
    kind = getattr(part(library, module), CLIENTS[library])
    assert is_client(type("Own", (kind,), {"execute": kind.execute_command})())
    client = kind()
    client.execute = client.execute_command
    assert is_client(client)
