"""The failover settings, such as `acknowledged_by` and `longest_lease`, are validated and take
effect. The Rust tests cover the failovers themselves."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

import fakeredis
import pytest
import redis

from redismutex import MutexConfigError, MutexUnavailableError, RedisMutex, aio, with_redismutex
from support.locks import has_lease
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, SHORT_LEASE, eventually


@pytest.mark.timed
def test_lease_counts_once_the_replicas_have_it(own_server: Callable[..., Server], key: str) -> None:
    """Here there is none. The server waits for a tenth of the expiry until it says so, and then the
    last attempt ends in time."""
    server = own_server()
    RedisMutex(server.url, **PATIENT).acquire(key).release()
    for connection in (server.url, server.client()):
        with pytest.raises(MutexUnavailableError, match="replica"):
            RedisMutex(connection, block_time=1, expiry=2, acknowledged_by=1).acquire(key)
        with pytest.raises(MutexUnavailableError, match="replica"):
            with_redismutex(connection, key, block_time=1, expiry=2, acknowledged_by=1)(lambda: None)()


@pytest.mark.timed
async def test_lease_counts_in_asyncio_once_the_replicas_have_it(
    own_server: Callable[..., Server], key: str
) -> None:
    server = own_server()
    async with aio.RedisMutex(server.url, **PATIENT).acquire(key):
        pass
    with pytest.raises(MutexUnavailableError, match="replica"):
        await aio.RedisMutex(server.url, block_time=1, expiry=2, acknowledged_by=1).acquire(key)
    primary = own_server("--repl-diskless-sync-delay", "0")
    replica = own_server("--replicaof", f"127.0.0.1 {primary.port}").client()
    mutex = aio.RedisMutex(primary.url, longest_lease=SHORT_LEASE, acknowledged_by=1, **PATIENT)
    async with mutex.acquire(key) as guard:
        assert replica.get(key) == guard.value.encode()


def test_lease_beyond_the_longest_lease_keeps_its_time(server: Server, conn: redis.StrictRedis, key: str) -> None:
    with RedisMutex(server.url, expiry=600, longest_lease=SHORT_LEASE).acquire(key) as guard:
        time.sleep(SHORT_LEASE)
        assert guard.is_valid()
        assert 500 < guard.remaining() < 599
        assert 500_000 < conn.pttl(key) < 599_000
        guard.extend(900)
        assert guard.remaining() > 800


@pytest.mark.timed
def test_failing_confirmation_of_a_long_lease_is_logged(
    own_server: Callable[..., Server], key: str, caplog: pytest.LogCaptureFixture
) -> None:
    server = own_server()
    guard = RedisMutex(server.url, expiry=600, longest_lease=2, renew=True).acquire(key)
    server.kill()
    eventually(lambda: not guard.is_valid())
    assert guard.remaining() == 0
    eventually(lambda: "unless a renewal succeeds" in caplog.text)


@pytest.mark.parametrize("in_url", [False, True])
async def test_default_expiry_is_no_longer_than_the_longest_lease(
    server: Server, conn: redis.StrictRedis, key: str, in_url: bool
) -> None:
    url, settings = (server.url_with(longest_lease=5), {}) if in_url else (server.url, {"longest_lease": 5})
    assert RedisMutex(url, **settings).expiry == 5
    assert RedisMutex(url, longest_lease=2).expiry == 2
    assert RedisMutex(server.url, longest_lease=2, expiry=9).expiry == 9
    # Its connection is shared.
    RedisMutex(url, expiry=LONG_LEASE, **settings).acquire(key).release()
    begin = time.monotonic()
    with RedisMutex(url, **settings).acquire(key):
        assert has_lease(conn, key, 5, begin)
    async with aio.RedisMutex(url, **settings).acquire(key):
        assert has_lease(conn, key, 5, begin)


def test_restarted_server_grants_at_once_where_that_is_wanted(own_server: Callable[..., Server], key: str) -> None:
    server = own_server()
    careful, hasty = (
        RedisMutex(server.url, **PATIENT),
        RedisMutex(server.url, after_restart="grant_at_once", **PATIENT),
    )
    for mutex in (careful, hasty):
        mutex.acquire(key).release()
    server.kill()
    server.start()
    with pytest.raises(MutexUnavailableError):
        careful.acquire(key, block_time=1)
    hasty.acquire(key).release()


@pytest.mark.parametrize("in_url", [False, True])
async def test_after_failover_grant_at_once_skips_only_its_own_pause(
    own_server: Callable[..., Server], key: str, in_url: bool
) -> None:
    server = own_server()
    url = server.url_with(after_failover="grant_at_once") if in_url else server.url
    settings = PATIENT if in_url else {**PATIENT, "after_failover": "grant_at_once"}
    careful = RedisMutex(server.url, expiry=LONG_LEASE, block_time=1)
    careful.acquire(key, block_time=PATIENCE).release()
    server.kill()
    server.start()
    with pytest.raises(MutexUnavailableError):
        careful.acquire(key)
    RedisMutex(url, **settings).acquire(key).release()
    with_redismutex(url, key, **settings)(lambda: None)()
    async with aio.RedisMutex(url, **settings).acquire(key):
        pass
    with pytest.raises(MutexUnavailableError):
        careful.acquire(key, block_time=0)


@pytest.mark.parametrize("settings", [{"after_failover": "grant_at_once"}, {"transport": "client"}])
def test_mutex_that_skips_the_pause_gets_every_permit(
    own_server: Callable[..., Server], key: str, settings: dict[str, Any]
) -> None:
    server = own_server()
    careful = RedisMutex(server.url, expiry=LONG_LEASE, block_time=1)
    careful.acquire(key, block_time=PATIENCE).release()
    server.kill()
    server.start()
    with pytest.raises(MutexUnavailableError):
        careful.acquire(key)
    with server.client() as client:
        hasty = RedisMutex(client, **settings, **PATIENT)
        with hasty.acquire(key):
            assert hasty.try_acquire(key, limit=3) is None
        with hasty.acquire(key, limit=3), hasty.acquire(key, limit=3), hasty.acquire(key, limit=3):
            assert hasty.try_acquire(key, limit=3) is None
    with pytest.raises(MutexUnavailableError):
        careful.acquire(key, block_time=0)


def test_grant_at_once_is_refused_with_acknowledged_by(server: Server, key: str) -> None:
    with pytest.raises(MutexConfigError, match=r"after_failover.*acknowledged_by.*remove"):
        RedisMutex(server.url, after_failover="grant_at_once", acknowledged_by=1).acquire(key)


@pytest.mark.parametrize(
    "settings",
    [
        {"longest_lease": 0},
        {"longest_lease": -1},
        {"after_restart": "wait"},
        {"after_failover": "wait"},
        {"acknowledged_by": -1},
    ],
    ids=str,
)
def test_impossible_settings_are_refused(server: Server, settings: dict[str, Any]) -> None:
    (name,) = settings
    for make in (RedisMutex, aio.RedisMutex, with_redismutex):
        with pytest.raises(ValueError, match=name):
            make(server.url, **settings)


def test_client_transport_says_that_it_cannot_keep_the_promise() -> None:
    with pytest.raises(MutexConfigError, match=r"acknowledged_by.*fakeredis"):
        RedisMutex(fakeredis.FakeRedis(), acknowledged_by=1)


def test_fence_retention_limits_the_life_of_a_record(conn, key):
    RedisMutex(conn, fence_retention=300, renew=True).acquire(key, expiry=86400).release()
    assert 100 < conn.ttl(f"redismutex:{{{key}}}:grant") <= 300
    with pytest.raises(MutexConfigError, match="fence_retention"):
        RedisMutex(conn, fence_retention=1, longest_lease=60).acquire(key)
