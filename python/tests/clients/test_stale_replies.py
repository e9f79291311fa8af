"""An exception between redis-py's send and its read returns the connection to the pool with a
reply still to come. The client transport must not take that reply for its own."""

from __future__ import annotations

import contextlib
import threading

import pytest
import redis
import redis.asyncio

from redismutex import MutexError, RedisMutex, aio
from support.waiting import LONG_LEASE, eventually

SETTINGS = {"transport": "client", "expiry": LONG_LEASE, "blocking": False}


class Subclassed(redis.StrictRedis):
    def execute_command(self, *args, **options):
        return super().execute_command(*args, **options)


def replace_in_this_thread(patch, cls, name, replacement):
    """Background threads of earlier tests keep the original method."""
    original, thread = getattr(cls, name), threading.get_ident()

    def method(*args, **options):
        return replacement() if threading.get_ident() == thread else original(*args, **options)

    patch.setattr(cls, name, method)


@pytest.fixture(autouse=True)
def late_replies(monkeypatch):
    """The pool's check for unread data finds nothing, as if each reply were still on its way."""

    async def nothing(*args, **options):
        return False

    replace_in_this_thread(monkeypatch, redis.Connection, "can_read", lambda: False)
    for name in ("can_read", "can_read_destructive"):
        monkeypatch.setattr(redis.asyncio.Connection, name, nothing, raising=False)


@contextlib.contextmanager
def interrupted(kind=KeyboardInterrupt):
    """Raises `kind` once, after a command was sent and before its reply is read."""

    def interrupt():
        patch.undo()
        raise kind

    with pytest.MonkeyPatch.context() as patch, pytest.raises(kind):
        replace_in_this_thread(patch, redis.client.Redis, "parse_response", interrupt)
        yield


@pytest.mark.parametrize("action", ["acquire", "extend"])
def test_stale_reply_is_no_grant_or_renewal(conn, key, action):
    mutex = RedisMutex(conn, **SETTINGS)
    guard = mutex.acquire(f"{key}:held")
    guard.extend(60)
    conn.mset({key: "other", guard.key: "other"})
    with interrupted():
        conn.exists(key)
    with pytest.raises(MutexError):
        mutex.acquire(key) if action == "acquire" else guard.extend(60)


def test_stale_reply_is_no_release(quiet_conn, quiet_server, key):
    """The server has not seen the release script yet, so its real reply is NOSCRIPT."""
    guard = RedisMutex(quiet_conn, **SETTINGS).acquire(key)
    with interrupted():
        quiet_conn.exists(key)
    guard.release()
    assert not quiet_server.client().exists(key)


@pytest.mark.parametrize("kind", [redis.StrictRedis, Subclassed])
def test_stale_ok_is_no_grant_without_scripts(own_server, key, kind):
    server = own_server("--rename-command", "EVAL", "", "--rename-command", "EVALSHA", "")
    client = kind(host="127.0.0.1", port=server.port)
    mutex = RedisMutex(client, **SETTINGS)
    mutex.acquire(key).release()
    with interrupted():
        client.set(key, "other")
    eventually(lambda: redis.StrictRedis(host="127.0.0.1", port=server.port).exists(key))
    with pytest.raises(MutexError):
        mutex.acquire(key)


@pytest.mark.parametrize("kind", [KeyboardInterrupt, RuntimeError])
@pytest.mark.parametrize("single", [False, True])
def test_interrupted_request_leaves_no_reply_in_the_pool(server, key, kind, single):
    client = server.client(single_connection_client=single)
    mutex = RedisMutex(client, **SETTINGS)
    client.ping()
    with interrupted(kind):
        mutex.holder(key)
    assert client.echo("mine") == b"mine"


def test_interrupted_request_leaves_no_reply_in_the_pool_of_a_cluster_node(own_server, key):
    server = own_server("--cluster-enabled", "yes")
    node = redis.StrictRedis("127.0.0.1", server.port, decode_responses=True)
    node.execute_command("CLUSTER", "ADDSLOTS", *range(16384))
    eventually(lambda: "cluster_state:ok" in node.execute_command("CLUSTER", "INFO"))
    client = redis.RedisCluster("127.0.0.1", server.port)
    mutex = RedisMutex(client, **SETTINGS)
    assert mutex.holder(key) is None
    with interrupted():
        mutex.holder(key)
    assert client.incr(key) == 1
    client.close()


async def test_task_takes_no_stale_reply_for_a_renewal(server, conn, key):
    client = redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=1)
    guard = await aio.RedisMutex(client, **SETTINGS).acquire(key)
    await guard.extend(60)
    conn.set(key, "other")
    # redis-py before 4.5.5 leaves a connection in this state when a task is cancelled.
    (connection,) = client.connection_pool._available_connections
    await connection.send_command("EXISTS", key)
    with pytest.raises(MutexError):
        await guard.extend(60)
    assert await client.echo("mine") == b"mine"
    guard.leak()
    await client.connection_pool.disconnect()
