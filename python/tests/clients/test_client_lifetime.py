"""A native connection serves all locks of its client, and ends with that client."""

from __future__ import annotations

import asyncio
import gc
import weakref
from typing import Any

import pytest
import redis
import redis.asyncio
from redis.credentials import StreamingCredentialProvider

from redismutex import RedisMutex, aio
from redismutex._transport import event_loop
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, eventually, eventually_async


class Provider(redis.CredentialProvider):
    calls = 0

    def get_credentials(self) -> tuple[str, str]:
        self.calls += 1
        return "default", "any"


async def lock_once(client: Any, key: str, **settings: Any) -> None:
    async with aio.RedisMutex(client, **PATIENT, **settings).acquire(key):
        pass


@pytest.mark.parametrize("login", ["provider", "password"])
async def test_connections_end_with_their_asyncio_clients(quiet_server: Server, key: str, login: str) -> None:
    admin = quiet_server.client()
    before = len(admin.client_list())
    for number in range(5):
        own = {"username": "default", "password": str(number)}
        settings = own if login == "password" else {"credential_provider": Provider()}
        async with redis.asyncio.from_url(quiet_server.url, **settings) as client:
            await lock_once(client, key)
    del client
    gc.collect()
    # The last password's connection stays for a program that makes a client for each request.
    await eventually_async(lambda: len(admin.client_list()) <= before + (login == "password"))


async def test_connection_ends_when_its_client_is_closed(
    quiet_server: Server, key: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(event_loop, "_IDLE_SECONDS", 0.01, raising=False)
    admin = quiet_server.client()
    before = len(admin.client_list())
    async with redis.asyncio.from_url(quiet_server.url, credential_provider=Provider()) as client:
        await client.ping()
        await lock_once(client, key)
    await eventually_async(lambda: len(admin.client_list()) <= before)
    # redis-py lets a closed client connect again.
    await lock_once(client, key)


async def test_mutexes_with_different_settings_keep_their_connections(quiet_server: Server, key: str) -> None:
    provider = Provider()
    client = redis.from_url(quiet_server.url, credential_provider=provider)
    async with redis.asyncio.from_url(quiet_server.url, credential_provider=provider) as awaited:
        await awaited.ping()
        for _ in range(3):
            for seconds in (PATIENCE, PATIENCE + 1):
                RedisMutex(client, reply_timeout=seconds, **PATIENT).acquire(key).release()
                await lock_once(awaited, key, reply_timeout=seconds)
    # Five connections, and perhaps a few more for replies that are late on a busy machine.
    assert provider.calls < 9


class StreamingProvider(Provider, StreamingCredentialProvider):
    """Refers to its client's pool through the callbacks that redis-py gives it."""

    def on_next(self, callback: Any) -> None:
        self.callback = callback

    def on_error(self, callback: Any) -> None:
        pass

    def is_streaming(self) -> bool:
        return True


@pytest.mark.parametrize("runtime", ["threads", "one loop", "a loop each"])
def test_pools_of_streaming_providers_are_collected(server: Server, key: str, runtime: str) -> None:
    pools: weakref.WeakSet[Any] = weakref.WeakSet()

    async def use(times: int) -> None:
        for _ in range(times):
            library = redis if runtime == "threads" else redis.asyncio
            client = library.Redis(host="127.0.0.1", port=server.port, credential_provider=StreamingProvider())
            pools.add(client.connection_pool)
            if runtime == "threads":
                RedisMutex(client, **PATIENT).acquire(key).release()
            else:
                await lock_once(client, key)
                await client.aclose()
        del client
        if runtime == "one loop":
            await eventually_async(lambda: gc.collect() is not None and not pools)

    for times in [1] * 3 if runtime == "a loop each" else [3]:
        asyncio.run(use(times))
    eventually(lambda: gc.collect() is not None and not pools)


@pytest.mark.parametrize("keys", [None, ["a", "b"]])
def test_guard_reconnects_after_its_client_is_dropped(quiet_server: Server, key: str, keys: Any) -> None:
    mutex = RedisMutex(quiet_server.client(credential_provider=StreamingProvider()), **PATIENT)
    guard = mutex.acquire_all(keys) if keys else mutex.acquire(key)
    del mutex
    gc.collect()
    quiet_server.client().client_kill_filter(user="default", skipme=True)
    guard.release()


async def test_finalizer_of_a_provider_may_use_a_lock(sentinel, server, key):
    """The event loop drops a closed connection, which may be the last owner of its provider."""
    other = aio.RedisMutex(server.url, **PATIENT)
    async with other.acquire(key) as guard:
        provider = Provider()
        seen = []
        weakref.finalize(provider, lambda: seen.append(guard.is_valid()))
        sentinels = redis.asyncio.Sentinel([("127.0.0.1", sentinel[0])])
        await lock_once(sentinels.master_for("it", credential_provider=provider), key)
        del provider, sentinels
        for _ in range(PATIENCE):
            gc.collect()
            # The connection closes meanwhile, and the next call drops it.
            await asyncio.sleep(1)
            await guard.extend(LONG_LEASE)
            if seen:
                break
    assert seen == [True]


@pytest.mark.parametrize("place", ["client", "URL", "keyword", "blocking keyword"])
async def test_few_connections_stay_if_each_call_has_a_new_timeout(
    quiet_server: Server, key: str, place: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(event_loop, "_IDLE_SECONDS", 0.01)
    admin = quiet_server.client()
    before = len(admin.client_list())
    blocking = quiet_server.client()
    closed = []
    for seconds in range(60, 110):
        if place == "client":
            async with redis.asyncio.Redis(
                host="127.0.0.1", port=quiet_server.port, socket_timeout=seconds
            ) as client:
                await lock_once(client, key)
            closed.append(client)
        elif place == "URL":
            await lock_once(quiet_server.url_with(socket_timeout=seconds), key)
        elif place == "keyword":
            await lock_once(quiet_server.url, key, reply_timeout=seconds)
        else:
            RedisMutex(blocking, reply_timeout=seconds, **PATIENT).acquire(key).release()
    gc.collect()
    await eventually_async(lambda: len(admin.client_list()) <= before + 16)
