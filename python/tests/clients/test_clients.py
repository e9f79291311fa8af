"""Clients that encode or prefix keys, or are wrapped or instrumented. The lock must be where the
client's own SET would write, because redismutex 1.0.0 keeps it there."""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import sys
import threading
from contextvars import ContextVar
from pathlib import Path
from typing import Any, Callable
from unittest import mock

import django_redis.pool
import fakeredis
import flask
import flask_redis
import lazy_object_proxy
import pytest
import redis
import redis.asyncio
import wrapt
from django.core.cache.backends.redis import RedisCacheClient
from django.utils.functional import SimpleLazyObject
from kombu.transport.redis import PrefixedStrictRedis
from opentelemetry.instrumentation.redis import RedisInstrumentor
from werkzeug.local import LocalProxy

from redismutex import MutexConfigError, MutexLockError, RedisMutex, aio
from support.locks import leftovers
from support.processes import run_program
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, eventually


def excludes(client: Any, written: bytes, key: str, conn: redis.StrictRedis) -> RedisMutex:
    """Whether its lock is where its SET writes, and the companions are beside it."""
    mutex = RedisMutex(client, blocking=False, expiry=LONG_LEASE)
    with mutex.acquire_lock(key):
        assert conn.get(written) == mutex.value.encode()
        assert not client.set(key, "1.0.0", nx=True)
    assert client.set(key, "1.0.0", nx=True)
    with pytest.raises(MutexLockError):
        mutex.acquire_lock(key)
    assert conn.delete(written) == 1
    assert leftovers(conn, written.decode("latin-1")) == []
    return mutex


# --- names


@pytest.mark.parametrize("way", ["native", "client"])
def test_text_keys_are_written_by_the_clients_encoding(
    server: Server, conn: redis.StrictRedis, key: str, way: str
) -> None:
    client = server.client(encoding="latin-1")
    key = f"ü:{key}"
    mutex = RedisMutex(client, transport=way, blocking=False, expiry=LONG_LEASE)
    lock = client.lock(key, timeout=LONG_LEASE)
    with mutex.acquire_lock(key):
        assert mutex.key == key
        assert not lock.acquire(blocking=False)
        assert client.exists(key)
        holder = mutex.holder(key)
        assert holder is not None and holder.value == mutex.value
    assert lock.acquire(blocking=False)
    assert mutex.try_acquire(key) is None
    assert mutex.release_by_force(key)


def test_encoding_counts_where_there_is_no_hiredis(server: Server, tmp_path: Path) -> None:
    """With hiredis, redis-py writes UTF-8 whatever its encoding says."""
    (tmp_path / "hiredis.py").write_text("raise ImportError")
    script = (
        "import redis, redismutex\n"
        f"client = redis.Redis(port={server.port}, encoding='latin-1')\n"
        "with redismutex.RedisMutex(client).acquire_lock('\\xfc') as mutex:\n"
        "    print(mutex.transport, client.get('\\xfc') == mutex.value.encode(), client.exists(b'\\xfc'))\n"
    )
    environment = {**os.environ, "PYTHONPATH": str(tmp_path)}
    ran = run_program([sys.executable, "-c", script], env=environment)
    assert ran.stdout == "native True 1\n", ran.stderr


async def test_asyncio_writes_text_keys_by_the_encoding(server: Server, conn: redis.StrictRedis, key: str) -> None:
    client = redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=1, encoding="latin-1")
    key = f"é:{key}"
    for way in ("native", "client"):
        async with aio.RedisMutex(client, transport=way, **PATIENT).acquire(key) as guard:
            assert guard.key == key
            assert conn.exists(key.encode("latin-1"))
    await client.aclose()


class Prefixed(redis.StrictRedis):
    """In the style of those that change the commands that they know."""

    def set(self, name: Any, *args: Any, **kwargs: Any) -> Any:
        return super().set(f"app:{name}", *args, **kwargs)


class PrefixedOldStyle(redis.StrictRedis):
    def execute_command(self, *args: Any, **options: Any) -> Any:
        if args[0] in ("SET", "GET", "DEL"):
            args = (args[0], f"app:{args[1]}", *args[2:])
        return redis.StrictRedis.execute_command(self, *args, **options)


class Around:
    """No client itself, but has one."""

    def __init__(self, client: Any) -> None:
        self._client = client

    def set(self, name: Any, *args: Any, **kwargs: Any) -> Any:
        return self._client.set(f"app:{name}", *args, **kwargs)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._client, name)


class Slots:
    """The same, by an author who thought of nothing."""

    __slots__ = ("client",)

    def __init__(self, client: Any) -> None:
        self.client = client

    def set(self, name: Any, *args: Any, **kwargs: Any) -> Any:
        return self.client.set(f"app:{name}", *args, **kwargs)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.client, name)


@pytest.mark.parametrize("kind", ["subclass", "old style", "around", "slots", "twice", "kombu"])
def test_prefix_of_a_wrapper_is_followed(server: Server, conn: redis.StrictRedis, key: str, kind: str) -> None:
    place = {"host": "127.0.0.1", "port": server.port, "db": 1}
    client: Any = {
        "subclass": lambda: Prefixed(**place),
        "old style": lambda: PrefixedOldStyle(**place),
        "around": lambda: Around(redis.StrictRedis(**place)),
        "slots": lambda: Slots(redis.StrictRedis(**place)),
        "twice": lambda: Around(Slots(redis.StrictRedis(**place))),
        "kombu": lambda: PrefixedStrictRedis(global_keyprefix="app:", **place),
    }[kind]()
    written = f"app:app:{key}" if kind == "twice" else f"app:{key}"
    assert excludes(client, written.encode(), key, conn).transport == "native"


def test_prefix_is_followed_through_the_client_too(server: Server, conn: redis.StrictRedis, key: str) -> None:
    client = Prefixed(host="127.0.0.1", port=server.port, db=1)
    mutex = RedisMutex(client, transport="client", **PATIENT)
    with mutex.acquire_lock(key):
        assert not client.set(key, "1.0.0", nx=True)
        assert conn.exists(f"redismutex:{{app:{key}}}:fence") or conn.exists(f"app:{key}")
        assert not conn.exists(key)


def test_prefix_may_depend_on_the_tenant(server: Server, conn: redis.StrictRedis, key: str) -> None:
    tenant: ContextVar[str] = ContextVar("tenant")

    class Tenants(redis.StrictRedis):
        def set(self, name: Any, *args: Any, **kwargs: Any) -> Any:
            return super().set(f"{tenant.get()}:{name}", *args, **kwargs)

    tenant.set("first")
    mutex = RedisMutex(Tenants(host="127.0.0.1", port=server.port, db=1), blocking=False, expiry=LONG_LEASE)
    with mutex.acquire(key):
        tenant.set("second")
        with mutex.acquire(key):
            assert conn.exists(f"first:{key}", f"second:{key}") == 2
    assert not conn.exists(f"first:{key}", f"second:{key}")


def test_prefix_patched_into_the_library_is_followed(
    server: Server, conn: redis.StrictRedis, key: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    plain = redis.StrictRedis.execute_command

    def prefixed(self: Any, *args: Any, **options: Any) -> Any:
        return plain(self, args[0], f"app:{args[1]}", *args[2:], **options)

    client = server.client()
    with monkeypatch.context() as patched:
        patched.setattr(redis.StrictRedis, "execute_command", prefixed)
        with RedisMutex(client, **PATIENT).acquire_lock(key):
            assert not client.set(key, "1.0.0", nx=True)
        with pytest.raises(MutexConfigError, match="prefix="):
            RedisMutex(client, transport="client").acquire_lock(key)
    assert not conn.exists(f"app:{key}")


def test_prefix_of_a_cluster_client_is_followed(own_server: Callable[..., Server], key: str) -> None:
    class PrefixedCluster(redis.RedisCluster):
        def set(self, name: Any, *args: Any, **kwargs: Any) -> Any:
            return super().set(f"app:{name}", *args, **kwargs)

    server = own_server("--cluster-enabled", "yes")
    plain = redis.StrictRedis(host="127.0.0.1", port=server.port)
    plain.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    eventually(lambda: b"cluster_state:ok" in plain.execute_command("CLUSTER", "INFO", NEVER_DECODE=True))
    client = PrefixedCluster(host="127.0.0.1", port=server.port)
    client.set("x", "")
    connected = plain.info("clients")["connected_clients"]
    RedisMutex(client)
    gc.collect()
    assert plain.info("clients")["connected_clients"] == connected
    assert excludes(client, f"app:{key}".encode(), key, plain).transport == "client"
    client.close()


def test_lock_is_on_the_server_that_is_written_to(server: Server, conn: redis.StrictRedis, key: str) -> None:
    class Split(Slots):
        """Reads elsewhere, and does not know that scripts write."""

        __slots__ = ("writes",)

        def set(self, name: Any, *args: Any, **kwargs: Any) -> Any:
            return self.writes.set(name, *args, **kwargs)

    client = Split(redis.StrictRedis(port=1))
    client.writes = server.client()
    assert excludes(client, key.encode(), key, conn).transport == "native"


def test_looking_at_a_wrapper_sends_nothing(server: Server) -> None:
    client = Around(Prefixed(host="127.0.0.1", port=server.port, db=1))
    RedisMutex(client)
    assert client._client.connection_pool._created_connections == 0


async def test_prefix_of_an_asyncio_client_is_followed(server: Server, conn: redis.StrictRedis, key: str) -> None:
    class Prefixing(redis.asyncio.Redis):
        async def execute_command(self, *args: Any, **options: Any) -> Any:
            if args[0] == "SET":
                args = (args[0], f"app:{args[1]}", *args[2:])
            return await super().execute_command(*args, **options)

    client = Prefixing(host="127.0.0.1", port=server.port, db=1)
    for way in ("auto", "client"):
        async with aio.RedisMutex(client, transport=way, **PATIENT).acquire(key):
            assert not await client.set(key, "1.0.0", nx=True)
        assert not conn.exists(f"app:{key}")
    await client.aclose()


# --- the database


@pytest.mark.parametrize(("kind", "prefix"), [(redis.StrictRedis, ""), (Prefixed, "app:")])
def test_select_on_a_single_connection_counts(server: Server, key: str, kind: Any, prefix: str) -> None:
    client = kind(host="127.0.0.1", port=server.port, single_connection_client=True)
    client.execute_command("SELECT", 3)
    with RedisMutex(client, **PATIENT).acquire_lock(key):
        assert client.exists(prefix + key)
        assert redis.StrictRedis(host="127.0.0.1", port=server.port, db=3).exists(prefix + key)
    client.close()


# --- what stands around a client


def of_django_redis(url: str) -> Any:
    return django_redis.pool.ConnectionFactory({}).connect(url)


def of_django(url: str) -> Any:
    return RedisCacheClient([url]).get_client(write=True)


def of_flask(url: str) -> Any:
    app = flask.Flask("test")
    app.config["REDIS_URL"] = url
    return flask_redis.FlaskRedis(app)


@pytest.mark.parametrize(
    "made",
    [
        of_django_redis,
        of_django,
        of_flask,
        lambda url: SimpleLazyObject(lambda: redis.from_url(url)),
        lambda url: LocalProxy(lambda: CLIENTS.setdefault(url, redis.from_url(url))),
        lambda url: lazy_object_proxy.Proxy(lambda: redis.from_url(url)),
        lambda url: wrapt.ObjectProxy(redis.from_url(url)),
    ],
    ids=["django-redis", "django", "flask-redis", "lazy", "local", "lazy-object-proxy", "wrapt"],
)
def test_client_of_a_framework_is_native(server: Server, conn: redis.StrictRedis, key: str, made: Any) -> None:
    client = made(server.url)
    assert excludes(client, key.encode(), key, conn).transport == "native"


CLIENTS: dict[str, Any] = {}


def test_local_proxy_leads_each_context_to_its_server(server: Server, key: str) -> None:
    """Two applications in one process, each with a database of its own, or with a fake one."""
    databases = [redis.StrictRedis(host="127.0.0.1", port=server.port, db=number) for number in (4, 5)]
    clients = [*databases, fakeredis.FakeStrictRedis()]
    now: ContextVar[Any] = ContextVar("now")
    now.set(clients[0])
    mutex = RedisMutex(LocalProxy(now), blocking=False, expiry=LONG_LEASE)

    def lock(client: Any) -> None:
        now.set(client)
        barrier.wait(PATIENCE)
        with mutex.acquire(key):
            barrier.wait(PATIENCE)
            found.append(client.exists(key))
            barrier.wait(PATIENCE)

    found: list[int] = []
    barrier = threading.Barrier(len(clients))
    threads = [threading.Thread(target=lock, args=(client,)) for client in clients]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(PATIENCE)
    assert found == [1, 1, 1]


async def test_local_proxy_leads_each_task_to_its_server(server: Server, key: str) -> None:
    databases = [redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=number) for number in (4, 5)]
    clients = [*databases, fakeredis.FakeAsyncRedis()]
    now: ContextVar[Any] = ContextVar("now")
    now.set(clients[0])
    mutex = aio.RedisMutex(LocalProxy(now), blocking=False, expiry=LONG_LEASE)

    async def lock(client: Any) -> int:
        now.set(client)
        async with mutex.acquire(key):
            await asyncio.sleep(0.1)
            return int(await client.exists(key))

    assert await asyncio.gather(*map(lock, clients)) == [1, 1, 1]
    now.set(fakeredis.FakeStrictRedis())
    with pytest.raises(MutexConfigError, match="block the event loop"):
        await mutex.acquire(key)
    for client in clients:
        await client.aclose()


def test_instrumented_client_is_native(server: Server, conn: redis.StrictRedis, key: str) -> None:
    one = server.client()
    RedisInstrumentor.instrument_client(one)
    assert excludes(one, key.encode(), key, conn).transport == "native"
    RedisInstrumentor().instrument()
    try:
        client = server.client()
        assert excludes(client, key.encode(), key, conn).transport == "native"
        with mock.patch("redis.StrictRedis.execute_command"):
            assert RedisMutex(client).transport == "client"
    finally:
        RedisInstrumentor().uninstrument()


def test_client_watched_by_sentry_is_native(server: Server) -> None:
    """In a process of its own: it cannot be undone."""
    script = (
        "import redis, redismutex, sentry_sdk\n"
        "from sentry_sdk.integrations.redis import RedisIntegration\n"
        "sentry_sdk.init(integrations=[RedisIntegration()], default_integrations=False)\n"
        "assert 'sentry' in redis.Redis.execute_command.__name__\n"
        "print(redismutex.RedisMutex(redis.Redis()).transport)\n"
    )
    assert run_program([sys.executable, "-c", script]).stdout == "native\n"


def test_log_says_why_the_client_is_used(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO, "redismutex"):
        RedisMutex(fakeredis.FakeStrictRedis())
    assert [record.name for record in caplog.records if "fakeredis" in record.message] == ["redismutex"]
    assert "through the client" in caplog.text and "fakeredis" in caplog.text
