"""A mock or fake that replaces a client in a user's tests is used, and not bypassed."""

from __future__ import annotations

import socket
import sys
from pathlib import Path
from typing import Any, Callable
from unittest import mock

import pytest
import redis
import redis.asyncio
import wrapt

from redismutex import MutexLockError, MutexUnavailableError, RedisMutex, aio
from support.processes import run_program
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENT


def test_mock_of_set_decides_who_has_the_lock(server: Server, conn: redis.StrictRedis, key: str) -> None:
    for autospec in (False, True):
        with mock.patch("redis.StrictRedis.set", autospec=autospec, return_value=None) as patched:
            with pytest.raises(MutexLockError):
                RedisMutex(conn, blocking=False).acquire_lock(key)
            assert patched.called
        with mock.patch("redis.StrictRedis.set", autospec=autospec, side_effect=redis.ConnectionError):
            with pytest.raises(MutexUnavailableError):
                RedisMutex(conn, block_time=0).acquire_lock(key)
    assert not conn.exists(key)


def test_mocks_do_without_a_server(key: str) -> None:
    with mock.patch.multiple("redis.StrictRedis", set=mock.DEFAULT, get=mock.DEFAULT, delete=mock.DEFAULT) as mocks:
        with RedisMutex(redis.StrictRedis(port=1), **PATIENT).acquire_lock(key) as mutex:
            assert mutex.key == key
        assert mocks["set"].call_args.args[0] == key.encode()
        assert mocks["delete"].called


@pytest.mark.parametrize(
    "make",
    [
        lambda kind: mock.Mock(spec=kind),
        lambda kind: mock.MagicMock(spec=kind),
        lambda kind: mock.create_autospec(kind, instance=True),
    ],
    ids=["Mock", "MagicMock", "autospec"],
)
def test_client_that_is_a_mock_grants_by_its_set(key: str, make: Callable[[Any], Any]) -> None:
    """As it does for 1.0.0."""
    client = make(redis.StrictRedis)
    with RedisMutex(client, **PATIENT).acquire_lock(key) as mutex:
        assert mutex.is_valid()
    assert client.set.call_args.args[0] == key.encode()
    assert client.delete.called
    client.set.return_value = None
    with pytest.raises(MutexLockError):
        RedisMutex(client, blocking=False).acquire_lock(key)
    assert RedisMutex(client).try_acquire(key) is None
    client.set.side_effect = redis.ConnectionError("mocked")
    with pytest.raises(MutexUnavailableError, match="mocked"):
        RedisMutex(client, block_time=0).acquire_lock(key)


async def test_asyncio_client_that_is_a_mock_grants_by_its_set(key: str) -> None:
    for client in (
        mock.AsyncMock(spec=redis.asyncio.Redis),
        mock.create_autospec(redis.asyncio.Redis, instance=True),
    ):
        async with aio.RedisMutex(client, **PATIENT).acquire_lock(key):
            assert client.set.called
        assert client.delete.called
        client.set.return_value = None
        with pytest.raises(MutexLockError):
            await aio.RedisMutex(client, blocking=False).acquire_lock(key)


def test_mock_of_a_later_test_is_seen(server: Server, conn: redis.StrictRedis, key: str) -> None:
    mutex = RedisMutex(conn, blocking=False, expiry=LONG_LEASE)
    mutex.acquire(key).release()
    with mock.patch("redis.StrictRedis.set", return_value=None), pytest.raises(MutexLockError):
        mutex.acquire(key)
    mutex.acquire(key).release()
    assert mutex.transport == "native"


def test_wrapper_of_a_later_moment_is_seen(conn: redis.StrictRedis, key: str) -> None:
    mutex = RedisMutex(conn, **PATIENT)
    mutex.acquire(key).release()
    seen: list[str] = []

    def wrapper(wrapped: Any, _: Any, args: Any, kwargs: Any) -> Any:
        seen.append(args[0])
        return wrapped(*args, **kwargs)

    wrapped = wrapt.FunctionWrapper(redis.StrictRedis.execute_command, wrapper)
    with mock.patch.object(redis.StrictRedis, "execute_command", wrapped):
        mutex.acquire(key).release()
    assert "EVALSHA" in seen


async def test_mock_is_seen_by_asyncio(server: Server, key: str) -> None:
    client = redis.asyncio.from_url(server.url)
    mutex = aio.RedisMutex(client, blocking=False, expiry=LONG_LEASE)
    async with mutex.acquire(key):
        pass
    with mock.patch("redis.asyncio.Redis.set", return_value=None), pytest.raises(MutexLockError):
        await mutex.acquire(key)
    async with mutex.acquire(key):
        assert mutex.transport == "native"
    await client.aclose()


@pytest.mark.parametrize(
    "place",
    [
        "redis.StrictRedis.execute_command",
        "redis.ConnectionPool.get_connection",
        "redis.Connection.connect",
        "redis.connection.AbstractConnection.send_command",
    ],
)
def test_mock_below_the_client_is_not_bypassed(server: Server, key: str, place: str) -> None:
    with mock.patch(place, side_effect=redis.ConnectionError("mocked")) as patched:
        with pytest.raises(MutexUnavailableError, match="mocked"):
            RedisMutex(server.client(), block_time=0).acquire_lock(key)
        assert patched.called


def test_name_service_of_ones_own_is_not_bypassed(
    server: Server, conn: redis.StrictRedis, key: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    look_up = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda host, *more: look_up("127.0.0.1", *more))
    with RedisMutex(redis.StrictRedis(host="cache.invalid", port=server.port, db=1), **PATIENT).acquire_lock(key):
        assert conn.exists(key)


def test_pytest_socket_is_not_bypassed(server: Server, tmp_path: Path) -> None:
    test = tmp_path / "test_it.py"
    test.write_text(
        "import pytest, redis, redismutex\n"
        f"URL = {server.url!r}\n"
        "@pytest.mark.filterwarnings('ignore')\n"
        "@pytest.mark.parametrize('connection', [redis.from_url(URL), URL])\n"
        "def test_it(connection):\n"
        "    with pytest.raises(Exception, match='socket'):\n"
        "        redismutex.RedisMutex(connection, block_time=0).acquire_lock('key')\n"
        "@pytest.mark.allow_hosts(['127.0.0.1'])\n"
        "def test_allowed():\n"
        "    with redismutex.RedisMutex(redis.from_url(URL)).acquire_lock('key'):\n"
        "        pass\n"
    )
    command = [sys.executable, "-m", "pytest", "-q", "--disable-socket", "-p", "no:cacheprovider", str(test)]
    ran = run_program(command, cwd=tmp_path)
    assert ran.returncode == 0, ran.stdout
    assert "3 passed" in ran.stdout
