"""A client gets the protection of the native transport, or one warning says what it lacks."""

import functools
import gc
import logging
import sys
import weakref
from contextvars import ContextVar
from unittest import mock

import fakeredis
import pytest
import redis
import redis.asyncio
from werkzeug.local import LocalProxy

from redismutex import Lock, MutexConfigError, RedisMutex, aio
from support.processes import run_program
from support.waiting import LONG_LEASE, PATIENT


@pytest.fixture
def warned(caplog):
    """The warnings of this thread."""
    return lambda: [
        it.getMessage()
        for it in caplog.records
        if it.levelno >= logging.WARNING and "redismutex" not in it.threadName
    ]


def prefixing(method, prefix):
    return lambda name, *args, **kwargs: method(prefix + name.removeprefix(prefix), *args, **kwargs)


class Tenant(redis.Redis):
    prefix = "acme:"

    def __getattribute__(self, name):
        found = super().__getattribute__(name)
        return prefixing(found, self.prefix) if name in ("lock", "set", "get") else found


class Caching(redis.Redis):
    def __getattribute__(self, name):
        found = super().__getattribute__(name)
        if name != "set":
            return found
        return vars(self).setdefault("wrappers", {}).setdefault(name, prefixing(found, "acme:"))


class Patching(redis.Redis):
    def __init__(self, **settings):
        super().__init__(**settings)
        send = self.execute_command
        self.execute_command = lambda word, key, *more, **kwargs: send(
            word, f"acme:{key}" if word == "SET" else key, *more, **kwargs
        )


class Forwarding:
    def __init__(self, find):
        self.find = find

    def __getattr__(self, name):
        found = getattr(self.find(), name)
        return (lambda *args, **kwargs: found(*args, **kwargs)) if callable(found) else found


class Retrying(redis.Redis):
    def execute_command(self, *args, **options):
        try:
            return super().execute_command(*args, **options)
        except redis.BusyLoadingError:
            return super().execute_command(*args, **options)


@pytest.mark.parametrize("kind", [Tenant, Caching, Patching])
def test_mutex_excludes_the_lock_of_a_renaming_client(conn, key, transport, kind, warned, caplog):
    caplog.set_level(logging.INFO, "redismutex")
    client = kind(connection_pool=conn.connection_pool)
    for _ in range(2):
        with RedisMutex(client, transport=transport, **PATIENT).acquire(key):
            assert not client.lock(key).acquire(blocking=False)
    with client.lock(key, timeout=LONG_LEASE, lock_class=Lock):
        assert conn.exists(f"acme:{key}")
    (notice,) = [line for line in caplog.messages if "renames keys" in line]
    assert f'"{key}"' in notice and f'"acme:{key}"' in notice and not warned()
    assert not conn.exists("acme:redismutex:probe")


@pytest.mark.parametrize("default", [{}, {"default": ""}])
def test_tenants_that_are_chosen_later_share_no_result(conn, key, default):
    tenant = ContextVar("tenant", **default)

    class Current(Tenant):
        prefix = property(lambda _: tenant.get())

    mutex = RedisMutex(Current(connection_pool=conn.connection_pool), **PATIENT)
    for name in ("a:", "b:"):
        tenant.set(name)
        assert mutex.get_or_compute(key, name.encode, ttl=60) == name.encode()


def test_subclass_that_only_traces_stays_native(conn, key, warned):
    class Tracing(redis.Redis):
        def __getattribute__(self, name):
            found = super().__getattribute__(name)
            return functools.partial(found) if name in ("set", "lock", "execute_command") else found

    client = Tracing(connection_pool=conn.connection_pool)
    with RedisMutex(client, transport="native", **PATIENT).acquire(key):
        assert conn.exists(key)
    assert not warned()


def test_renaming_in_lock_alone_is_warned_of(conn, key, warned):
    class Locks(redis.Redis):
        def lock(self, name, **settings):
            return super().lock(f"acme:{name}", **settings)

    client = Locks(connection_pool=conn.connection_pool)
    with client.lock(key, timeout=LONG_LEASE, lock_class=Lock):
        assert conn.exists(f"acme:{key}")
    assert not warned()
    RedisMutex(client)
    (warning,) = warned()
    assert "acme:" in warning and "prefix=" in warning


@pytest.mark.parametrize("kind", ["retrying", "hook", "proxy"])
def test_fallback_is_warned_of_once(server, warned, kind):
    def make():
        if kind == "hook":
            return server.client(redis_connect_func=lambda it: it.on_connect())
        return Forwarding(server.client) if kind == "proxy" else Retrying(port=server.port)

    RedisMutex(make(), transport="client")
    assert not warned()
    assert RedisMutex(make()).transport == RedisMutex(make()).transport == "client"
    (warning,) = warned()
    remedy = "credential_provider" if "redis_connect_func" in warning else "URL"
    assert all(part in warning for part in ("failover", "two holders", remedy, "transport='client'"))


def test_fallback_in_a_later_context_is_warned_of(conn, key, warned):
    clients = [conn]
    mutex = RedisMutex(LocalProxy(lambda: clients[-1]), **PATIENT)
    clients.append(Retrying(connection_pool=conn.connection_pool))
    mutex.acquire(key).release()
    assert len(warned()) == 1


def test_test_doubles_are_not_warned_of(conn, warned):
    for client in (
        fakeredis.FakeRedis(),
        Forwarding(fakeredis.FakeRedis),
        mock.Mock(spec=conn),
        mock.Mock(wraps=conn),
    ):
        assert RedisMutex(client).transport == "client"
    with mock.patch.object(conn, "evalsha"):
        assert RedisMutex(conn).transport == "client"
    assert not warned()


async def test_proxy_around_an_asyncio_client_works(server, conn, key):
    async with redis.asyncio.from_url(server.url) as client:
        proxy = Forwarding(lambda: client)
        async with aio.RedisMutex(proxy, **PATIENT).acquire(key):
            assert conn.exists(key)
        async with aio.Lock(proxy, key, timeout=LONG_LEASE):
            assert conn.exists(key)
        assert not conn.exists(key)
        with pytest.raises(MutexConfigError, match="asyncio client"):
            RedisMutex(proxy)


def test_each_patch_of_the_sockets_starts_no_thread():
    script = """
import threading, fakeredis, pytest_socket, redismutex
counts = []
for _ in range(40):
    pytest_socket.disable_socket()
    with redismutex.Lock(fakeredis.FakeRedis(), "job"):
        pass
    pytest_socket.enable_socket()
    counts.append(sum(it.name != "redismutex-server" for it in threading.enumerate()))
print(counts[-1] - counts[0])
"""
    ran = run_program([sys.executable, "-c", script])
    assert ran.stdout == "0\n", ran.stderr


@pytest.mark.parametrize("kind", ["plain", "tenant", "class with a pool", "sentinel"])
def test_no_cache_keeps_a_pool_alive(server, key, transport, kind, request):
    def use():
        client = server.client()
        if kind == "sentinel":
            client = redis.Sentinel([("127.0.0.1", request.getfixturevalue("sentinel")[0])]).master_for("it")
        elif kind != "plain":
            cls = Tenant if kind == "tenant" else type("Own", (redis.Redis,), {"pool": client.connection_pool})
            client = cls(connection_pool=client.connection_pool)
        assert RedisMutex(client, transport=transport, **PATIENT).holder(key) is None
        return weakref.ref(client.connection_pool)

    pool = use()
    gc.collect()
    assert pool() is None
