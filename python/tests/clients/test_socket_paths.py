"""A client locks on any Unix socket that it can reach, even if no URL can name that socket."""

import os
from pathlib import Path

import pytest
import redis
import redis.asyncio
import valkey

from redismutex import Lock, MutexConfigError, RedisMutex, aio
from support.host import unix_only
from support.waiting import LONG_LEASE, PATIENCE, PATIENT

pytestmark = unix_only
SETTINGS = {"db": 1, "socket_timeout": PATIENCE}


@pytest.fixture(autouse=True)
def beside_the_socket(server, monkeypatch):
    monkeypatch.chdir(server.dir)


@pytest.mark.parametrize("kind", [redis.Redis, valkey.Valkey])
@pytest.mark.parametrize("path", ["s", "./s", b"s"])
def test_relative_path_locks_through_the_client(conn, key, kind, path, caplog):
    client = kind(unix_socket_path=path, **SETTINGS)
    mutex = RedisMutex(client, **PATIENT)
    for held in (lambda: mutex.acquire(key), lambda: Lock(client, key, LONG_LEASE)):
        with held():
            assert conn.exists(key)
    assert mutex.transport == "client"
    [record] = caplog.records
    assert "give the absolute path" in record.getMessage()


async def test_relative_path_locks_in_asyncio(conn, key):
    client = redis.asyncio.Redis(unix_socket_path="s", **SETTINGS)
    async with aio.RedisMutex(client, **PATIENT).acquire(key):
        assert conn.exists(key)
    await client.aclose()


@pytest.mark.parametrize("kind", [os.fsencode, Path])
def test_absolute_path_of_another_type_is_native(server, conn, key, kind):
    client = redis.Redis(unix_socket_path=kind(server.path), **SETTINGS)
    with RedisMutex(client, transport="native", **PATIENT).acquire(key):
        assert conn.exists(key)


@pytest.mark.parametrize(("path", "reason"), [("s", "not absolute"), ("\0s", "abstract"), ("/\udcff", "not UTF-8")])
def test_only_the_native_transport_refuses_a_path_without_a_url(path, reason):
    client = redis.Redis(unix_socket_path=path)
    assert RedisMutex(client).transport == "client"
    with pytest.raises(MutexConfigError, match=reason):
        RedisMutex(client, transport="native")
