"""A native connection serves all locks of its client, and ends with that client."""

from __future__ import annotations

import gc
from typing import Any

import pytest
import redis
import redis.asyncio

from redismutex import RedisMutex, aio
from redismutex._transport import event_loop
from support.servers import Server
from support.waiting import PATIENCE, PATIENT, eventually_async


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
