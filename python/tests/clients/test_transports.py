"""Which clients get the native transport and which the client transport, and that each can lock."""

from __future__ import annotations

import asyncio
import pickle
import threading
import time
from typing import Any, Callable
from unittest import mock

import fakeredis
import pytest
import redis
import redis.asyncio
import valkey
import valkey.asyncio
from redis.backoff import ConstantBackoff, NoBackoff
from redis.retry import Retry

from redismutex import LockLost, MutexConfigError, MutexUnavailableError, RedisMutex, aio, with_redismutex
from support.host import unix_only
from support.locks import renewed, works
from support.processes import run_script
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, SHORT_LEASE, eventually_async


@unix_only
async def test_native_where_the_connection_is_plain(server: Server, conn: redis.StrictRedis, key: str) -> None:
    for client in (
        conn,
        server.client(decode_responses=True, socket_timeout=3, health_check_interval=5, client_name="x"),
        redis.StrictRedis(unix_socket_path=server.path, db=1),
        redis.from_url(server.url),
        redis.StrictRedis(connection_pool=redis.BlockingConnectionPool.from_url(server.url)),
        redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=1),
        valkey.Valkey(host="127.0.0.1", port=server.port, db=1),
        valkey.asyncio.Valkey(host="127.0.0.1", port=server.port, db=1),
    ):
        mutex = RedisMutex(client, **PATIENT)
        assert mutex.transport == "native", client
        with mutex.acquire_lock(key):
            assert conn.get(key) == mutex.value.encode()


@pytest.mark.parametrize("scheme", ["redis", "valkey"])
@unix_only
def test_urls(server: Server, conn: redis.StrictRedis, key: str, scheme: str) -> None:
    mutex = RedisMutex(server.url.replace("redis:", scheme + ":"), **PATIENT)
    assert mutex.transport == "native"
    works(mutex, conn, key)
    for url in (f"unix://{server.path}?db=1", f"redis+unix://{server.path}?db=1"):
        with RedisMutex(url, **PATIENT).acquire_lock(key):
            assert conn.exists(key)
    with pytest.raises(TypeError):
        RedisMutex("localhost:6379")
    with pytest.raises(MutexConfigError):
        RedisMutex(server.url, transport="client")


def test_a_subclass_that_changes_nothing_is_native(server: Server) -> None:
    class Mine(redis.StrictRedis):
        def helper(self) -> None: ...

    assert RedisMutex(Mine(port=server.port)).transport == "native"


def test_what_is_changed_goes_through_the_client(server: Server, conn: redis.StrictRedis, key: str) -> None:
    seen: list[str] = []

    class Counting(redis.StrictRedis):
        def execute_command(self, *args: Any, **options: Any) -> Any:
            seen.append(str(args[0]))
            return super().execute_command(*args, **options)

    mutex = RedisMutex(Counting(host="127.0.0.1", port=server.port, db=1), **PATIENT)
    assert mutex.transport == "client"
    works(mutex, conn, key)
    assert "EVALSHA" in seen

    patched = server.client()
    with mock.patch.object(patched, "execute_command", wraps=patched.execute_command) as spy:
        mutex = RedisMutex(patched, **PATIENT)
        assert mutex.transport == "client"
        with mutex.acquire_lock(key):
            assert spy.called


@pytest.mark.parametrize("option", ["redis_connect_func", "an_unknown_one"])
def test_what_is_not_understood_goes_through_the_client(server: Server, option: str) -> None:
    client = server.client()
    client.connection_pool.connection_kwargs[option] = lambda _: None
    assert RedisMutex(client).transport == "client"
    with pytest.raises(MutexConfigError, match=option):
        RedisMutex(client, transport="native")


def test_other_connections_go_through_the_client(server: Server, conn: redis.StrictRedis, key: str) -> None:
    class Mine(redis.Connection):
        pass

    pool = redis.ConnectionPool(connection_class=Mine, host="127.0.0.1", port=server.port, db=1)
    mutex = RedisMutex(redis.StrictRedis(connection_pool=pool))
    assert mutex.transport == "client"
    works(mutex, conn, key)
    pool.disconnect()


@pytest.mark.parametrize("lua", [True, False])
def test_fakeredis(key: str, lua: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    conn = fakeredis.FakeStrictRedis()
    if not lua:
        without_scripts(monkeypatch)
    mutex = RedisMutex(conn, **PATIENT)
    assert mutex.transport == "client"
    works(mutex, conn, key)
    with mutex.acquire_lock(key):
        assert (mutex.fence is not None) is lua


def without_scripts(monkeypatch: pytest.MonkeyPatch) -> None:
    """As fakeredis is without its extra."""

    def unknown(self: Any, *_: Any) -> Any:
        raise redis.ResponseError("unknown command 'evalsha'")

    for cls in (redis.client.Redis, redis.asyncio.client.Redis):

        def refusing(self: Any, *words: Any, _execute: Any = cls.execute_command, **options: Any) -> Any:
            return unknown(self) if words[0] == "EVAL" else _execute(self, *words, **options)

        monkeypatch.setattr(cls, "evalsha", unknown)
        monkeypatch.setattr(cls, "execute_command", refusing)


@pytest.mark.parametrize("lua", [True, False])
async def test_fakeredis_of_asyncio(key: str, lua: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    conn = fakeredis.FakeAsyncRedis()
    if not lua:
        without_scripts(monkeypatch)
    mutex = aio.RedisMutex(conn, delay=0.05, renew=True, expiry=SHORT_LEASE, block_time=PATIENCE)
    assert mutex.transport == "client"
    async with mutex.acquire_lock(key):
        waiter = asyncio.ensure_future(mutex.acquire(key)._acquire)
        await eventually_async(renewed(mutex))
        assert not waiter.done()
        assert mutex.owned
    guard = await asyncio.wait_for(waiter, PATIENCE)
    await guard.extend(LONG_LEASE)
    await conn.delete(key)
    with pytest.raises(LockLost):
        await guard.release()
    with pytest.raises(MutexConfigError, match="aio"):
        RedisMutex(conn)
    await conn.aclose()


def test_a_decorator_over_fakeredis(key: str) -> None:
    conn = fakeredis.FakeStrictRedis(decode_responses=True)

    @with_redismutex(conn, key, **PATIENT)
    def locked() -> int:
        return conn.exists(key)

    assert locked() == 1
    assert not conn.exists(key)


def test_a_user_who_may_not_run_scripts(own_server: Callable[..., Server], key: str) -> None:
    server = own_server()
    admin = server.client()
    rights = ["~*", "&*", "+@all", "-@scripting"]
    admin.execute_command("ACL", "SETUSER", "plain", "on", ">secret", *rights)
    client = server.client(username="plain", password="secret")
    mutex = RedisMutex(client, transport="client", **PATIENT)
    works(mutex, admin, key)
    with mutex.acquire_lock(key):
        assert mutex.fence is None


def test_denied_key_does_not_cost_the_others_their_queue(own_server: Callable[..., Server], key: str) -> None:
    server = own_server()
    rights = [f"~{key}*", "~redismutex:*", "&*", "+@all"]
    server.client().execute_command("ACL", "SETUSER", "some", "on", ">secret", *rights)
    mutex = RedisMutex(server.client(username="some", password="secret"), transport="client", **PATIENT)
    with pytest.raises(MutexConfigError):
        mutex.acquire_lock("foreign")
    with mutex.acquire_lock(key):
        assert mutex.fence is not None


def test_credentials(own_server: Callable[..., Server], key: str) -> None:
    server = own_server("--requirepass", "s e@c:r/e?t")
    admin = server.client(password="s e@c:r/e?t")
    admin.execute_command("ACL", "SETUSER", "me", "on", ">first", "~*", "&*", "+@all")
    asked: list[int] = []

    class Provider(redis.CredentialProvider):
        def get_credentials(self) -> tuple[str, str]:
            asked.append(1)
            return "me", "first"

    for client in (
        admin,
        server.client(username="me", password="first"),
        server.client(credential_provider=Provider()),
    ):
        mutex = RedisMutex(client, transport="native", **PATIENT)
        with mutex.acquire_lock(key):
            assert admin.exists(key)
    assert asked == [1]
    with pytest.raises(MutexConfigError, match="WRONGPASS"):
        RedisMutex(server.client(password="wrong")).acquire_lock(key)
    with pytest.raises(MutexConfigError, match=r"NOAUTH|HELLO"):
        RedisMutex(server.client()).acquire_lock(key)


@pytest.mark.parametrize("password", [b"1234", 1234])
def test_password_may_be_what_the_client_takes(own_server: Callable[..., Server], key: str, password: Any) -> None:
    client = own_server("--requirepass", "1234").client(password=password)
    with RedisMutex(client, transport="native", **PATIENT).acquire_lock(key):
        assert client.exists(key)


async def test_user_without_a_password_is_still_that_user(own_server: Callable[..., Server], key: str) -> None:
    server = own_server()
    server.client().execute_command("ACL", "SETUSER", "app", "on", "nopass", "~app:*", "&*", "+@all")
    for password in (None, ""):
        with pytest.raises(MutexConfigError, match="NOPERM"):
            RedisMutex(server.client(username="app", password=password), transport="native").acquire_lock(key)
        client = redis.asyncio.Redis(host="127.0.0.1", port=server.port, username="app", password=password)
        with pytest.raises(MutexConfigError, match="NOPERM"):
            await aio.RedisMutex(client, transport="native").acquire_lock(key)


def test_no_server_is_told_and_not_gone_around(key: str, transport: str) -> None:
    client = redis.StrictRedis(host="127.0.0.1", port=1, retry=Retry(NoBackoff(), 0))
    mutex = RedisMutex(client, block_time=0.3, delay=0.1, transport=transport)
    begin = time.monotonic()
    with pytest.raises(MutexUnavailableError) as caught:
        mutex.acquire_lock(key)
    assert time.monotonic() - begin < PATIENCE
    # As 1.0.0 raised, for those who catch it.
    assert isinstance(caught.value, redis.ConnectionError)
    assert vars(redis.ConnectionError("")).keys() <= vars(caught.value).keys()
    assert str(caught.value) in repr(caught.value)
    again = pickle.loads(pickle.dumps(caught.value))
    assert (str(again), again.key) == (str(caught.value), key)
    assert isinstance(again, MutexUnavailableError)
    assert isinstance(again, redis.ConnectionError)
    assert mutex.transport == transport


def test_what_the_client_tries_again_by_itself_is_done_once(key: str) -> None:
    """redis-py from 6 on may take five seconds for it: that comes on top of block_time, but not
    again and again."""
    pauses: list[threading.Thread] = []

    class Counting(ConstantBackoff):
        def compute(self, failures: int) -> float:
            pauses.append(threading.current_thread())
            return float(super().compute(failures))

    client = redis.StrictRedis(host="127.0.0.1", port=1, retry=Retry(Counting(0.5), 2))
    mutex = RedisMutex(client, block_time=0.3, delay=0.1, transport="client")
    with pytest.raises(MutexUnavailableError):
        mutex.acquire_lock(key)
    # The release in the background has pauses of its own.
    assert pauses.count(threading.current_thread()) == 2


SECRETS = [
    "redis://:secret@127.0.0.1:1",
    "redis://me:secret@127.0.0.1:1/0",
    "redis://127.0.0.1:1?password=secret",
    "redis+unix:///nowhere?pass=secret&db=1",
    "redis://me:secret@127.0.0.1:notaport/",
    "redis-sentinel://:secret@127.0.0.1",
    "redis-sentinel://127.0.0.1?password=secret",
    "me:secret@127.0.0.1",
]


@pytest.mark.parametrize("url", SECRETS)
@pytest.mark.parametrize("kind", [RedisMutex, aio.RedisMutex])
@unix_only
def test_no_password_is_shown(url: str, kind: Any) -> None:
    try:
        shown = repr(kind(url))
        assert "1" in shown or "nowhere" in shown
    except TypeError as error:
        shown = str(error)
        assert "redis://" in shown
    assert "secret" not in shown


def test_no_password_of_a_client_is_shown() -> None:
    client = redis.StrictRedis(password="secret", username="me")
    for transport in ("native", "client"):
        assert "secret" not in repr(RedisMutex(client, transport=transport))

    class Wrapper:
        def __repr__(self) -> str:
            return f"Wrapper({client}, secret)"

    with pytest.raises(TypeError) as caught:
        RedisMutex(Wrapper())
    assert "secret" not in str(caught.value)


def test_what_does_not_run_commands_at_once_is_no_client(conn: redis.StrictRedis) -> None:
    asynchronous = redis.asyncio.Redis()
    for thing in (conn.pipeline(), conn.pubsub(), asynchronous.pipeline(), asynchronous.pubsub()):
        for kind in (RedisMutex, aio.RedisMutex):
            with pytest.raises(TypeError, match="client"):
                kind(thing)


SLOW_PROVIDER = """
import asyncio, sys, time, redis.asyncio
from redismutex import aio

class Provider(redis.CredentialProvider):
    def get_credentials(self):
        asked.append(1)
        while True:
            time.sleep(0.0001)

class Slow:
    def __del__(self, sleep=time.sleep):
        sleep(0.1)

async def give_up():
    client = redis.asyncio.from_url(sys.argv[1], credential_provider=Provider())
    acquiring = asyncio.ensure_future(aio.RedisMutex(client, transport="native").acquire(sys.argv[2]))
    while not asked and not acquiring.done():
        await asyncio.sleep(0.01)
    assert acquiring.cancel()

asked, finalized = [], Slow()
asyncio.run(give_up())
"""


def test_exit_during_a_call_of_the_credential_provider(server, key):
    done = run_script(SLOW_PROVIDER, server.url, key)
    assert (done.returncode, done.stderr) == (0, "")
