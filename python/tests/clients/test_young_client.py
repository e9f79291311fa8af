"""The client transport at a server that has just started."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import fakeredis
import pytest
import redis
import redis.asyncio

from redismutex import (
    Lock,
    MutexConfigError,
    MutexPausedError,
    MutexUnavailableError,
    RedisMutex,
    aio,
    with_redismutex,
)
from redismutex._mutex.blocking_inner import leaving_young_server
from support.host import WINDOWS, linux_only
from support.servers import REMOTE_HOST, REMOTE_OPTIONS, Server, port_of
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, Stopwatch

VARIABLE = "REDISMUTEX_AFTER_RESTART"


class Counting(redis.Redis):
    """Overrides how commands are sent, as some large applications do."""

    commands = 0

    def execute_command(self, *words: Any, **options: Any) -> Any:
        self.commands += 1
        return super().execute_command(*words, **options)


@pytest.fixture
def young(own_server: Callable[..., Server]) -> Server:
    return own_server(young=True)


@pytest.fixture
def remote(own_server: Callable[..., Server]) -> redis.Redis:
    """A client whose server is young for longer than PATIENCE, if the lease is LONG_LEASE."""
    return Counting(REMOTE_HOST, own_server(*REMOTE_OPTIONS, young=True).port)


def uptime(server: Server) -> int:
    with server.admin() as admin:
        return int(admin.info("server")["uptime_in_seconds"])


def wait_of(mutex: RedisMutex, **settings: Any) -> float:
    """For how long the server stays young for a free lock of `mutex`."""
    with leaving_young_server(within=0), pytest.raises(MutexPausedError, match="has just started") as paused:
        mutex.try_acquire("free", **settings)
    assert paused.value.retry_after is not None
    return paused.value.retry_after


@pytest.mark.timed
def test_crash_to_an_older_snapshot_gives_no_second_guard(own_server: Callable[..., Server]) -> None:
    server = own_server()
    with server.client() as conn:
        if "rdb_last_load_keys_loaded" not in conn.info("persistence"):
            pytest.skip("Redis 6 does not say that it has loaded a snapshot")
        conn.set("data", 1)
        conn.save()
    first = RedisMutex(Counting.from_url(server.url), expiry=4, blocking=False).acquire("key")
    server.kill()
    server.start()
    with RedisMutex(Counting.from_url(server.url), expiry=4, blocking=False).acquire("key"):
        assert not first.is_valid()
    first.leak()


@pytest.mark.timed
def test_each_call_waits_3_seconds_at_an_empty_local_server(young: Server) -> None:
    settings: dict[str, Any] = {"expiry": LONG_LEASE, "block_time": 0.1, "delay": 0.1, "transport": "client"}
    conn = young.client()
    mutex = RedisMutex(conn, **settings)

    async def in_task(call: Callable[[Any], Any]) -> Any:
        client = redis.asyncio.from_url(young.url)
        try:
            outcome = await call(client)
            getattr(outcome, "leak", bool)()
            return outcome
        finally:
            await client.connection_pool.disconnect()

    def awaited(call: Callable[[Any], Any]) -> Callable[[], Any]:
        return lambda: asyncio.run(in_task(call))

    calls: dict[str, Callable[[], Any]] = {
        "try": lambda: mutex.try_acquire("try"),
        "wait": lambda: mutex.acquire("wait"),
        "socket": lambda: RedisMutex(redis.Redis(unix_socket_path=young.path), **settings).acquire("socket"),
        "1.0.0": lambda: mutex.acquire_lock("implicit"),
        "several": lambda: mutex.acquire_all(["a", "b"]),
        "share": lambda: mutex.try_acquire("share", limit=2),
        "once": lambda: mutex.once("once", 3600),
        "single flight": lambda: mutex.get_or_compute("flight", lambda: b"result"),
        "Lock": lambda: Lock(conn, "timed", 600, blocking_timeout=0.1, transport="client").acquire(),
        "task": awaited(lambda client: aio.RedisMutex(client, **settings).acquire("task")),
        "task, Lock": awaited(lambda client: aio.Lock(client, "aio", 600, transport="client").acquire()),
    }
    if WINDOWS:
        del calls["socket"]

    def uptime_after(call: Callable[[], Any]) -> int:
        assert call()
        return uptime(young)

    with ThreadPoolExecutor(len(calls)) as pool:
        uptimes = {name: pool.submit(uptime_after, call) for name, call in calls.items()}
    assert {name: one.exception() for name, one in uptimes.items() if one.exception()} == {}
    # The server counts whole seconds, and reads its clock ten times in each.
    assert [name for name, one in uptimes.items() if not 2 <= one.result() < PATIENCE] == []


@pytest.mark.timed
def test_several_keys_have_their_block_time_after_the_wait(young: Server) -> None:
    conn = young.client()
    conn.set("b", "another holder", px=4000)
    with RedisMutex(conn, block_time=2.5, transport="client").acquire_all(["a", "b"]):
        pass


def test_client_that_knew_the_server_waits_for_a_whole_lease(own_server: Callable[..., Server]) -> None:
    server = own_server()
    conn = Counting.from_url(server.url)
    RedisMutex(conn, **PATIENT).acquire("key").release()
    server.kill()
    server.start()
    conn.connection_pool.disconnect()
    assert wait_of(RedisMutex(conn, **PATIENT)) > 3
    with pytest.raises(MutexPausedError):
        RedisMutex(conn, **PATIENT).acquire("key", block_time=0.1)


def test_client_that_found_the_server_down_waits_for_a_whole_lease(own_server: Callable[..., Server]) -> None:
    server = own_server()
    server.kill()
    mutex = RedisMutex(Counting.from_url(server.url), **PATIENT)
    with pytest.raises(MutexUnavailableError):
        mutex.try_acquire("key")
    server.start()
    assert wait_of(mutex) > 3


@linux_only
@pytest.mark.timed
def test_wait_follows_the_longer_lease_and_is_logged_once(
    remote: redis.Redis, caplog: pytest.LogCaptureFixture
) -> None:
    assert 3 < wait_of(RedisMutex(remote), expiry=1) <= 8
    assert 15 < wait_of(RedisMutex(remote), expiry=20) <= 21
    assert 15 < wait_of(RedisMutex(remote, expiry=20), expiry=1) <= 21
    assert 55 < wait_of(RedisMutex(remote, expiry=600)) <= 61
    assert [VARIABLE in line for line in caplog.messages if "has just started" in line] == [True]
    assert not remote.keys()


@linux_only
def test_young_server_tells_a_held_lock_and_a_stored_result(remote: redis.Redis) -> None:
    decoding = Counting(REMOTE_HOST, port_of(remote), decode_responses=True)
    mutex = RedisMutex(decoding, **PATIENT)
    at_once = RedisMutex(remote, after_failover="grant_at_once", **PATIENT)
    remote.set("binary", b"\xff")
    at_once.get_or_compute("flight", lambda: b"\xff", ttl=LONG_LEASE)
    with at_once.acquire("held"), at_once.acquire("free", limit=2):
        assert [mutex.try_acquire(key) for key in ("held", "binary", "free")] == [None] * 3
        assert mutex.try_acquire("held", limit=2) is None
        # The server may have forgotten other holders of the semaphore.
        assert wait_of(mutex, limit=2) > 3
    assert mutex.get_or_compute("flight", lambda: b"again") == b"\xff"


@linux_only
def test_user_of_the_lock_s_key_alone_waits_too(remote: redis.Redis) -> None:
    remote.execute_command("ACL", "SETUSER", "narrow", "on", ">secret", "~free", "+@all")
    narrow = Counting(REMOTE_HOST, port_of(remote), username="narrow", password="secret")
    assert wait_of(RedisMutex(narrow, **PATIENT)) > 3


@linux_only
def test_who_never_waits(remote: redis.Redis) -> None:
    remote.execute_command("ACL", "SETUSER", "blind", "on", ">secret", "~*", "&*", "+@all", "-info")
    blind = Counting(REMOTE_HOST, port_of(remote), username="blind", password="secret")
    mutexes = [
        RedisMutex(blind, **PATIENT),
        RedisMutex(fakeredis.FakeRedis(), **PATIENT),
        RedisMutex(remote, after_restart="grant_at_once", **PATIENT),
        RedisMutex(remote, after_failover="grant_at_once", **PATIENT),
    ]
    optional = with_redismutex(remote, "optional", on_unavailable="run", **PATIENT)
    with Stopwatch() as watch:
        for mutex in mutexes:
            mutex.acquire("key").release()
            assert mutex.transport == "client"
        assert optional(lambda: remote.exists("optional"))()
    assert watch.seconds < PATIENCE


@linux_only
@pytest.mark.timed
@pytest.mark.parametrize("place", ["variable", "code"])
def test_local_shortens_the_wait_on_any_host(
    remote: redis.Redis, monkeypatch: pytest.MonkeyPatch, place: str
) -> None:
    monkeypatch.setenv(VARIABLE, "local" if place == "variable" else "pause")
    settings: dict[str, Any] = {"after_restart": "local"} if place == "code" else {}
    with Stopwatch() as watch, RedisMutex(remote, **PATIENT, **settings).acquire("key"):
        assert 1 < watch.seconds < PATIENCE


def test_local_does_not_hide_the_fallback(conn: redis.Redis, caplog: pytest.LogCaptureFixture) -> None:
    class Routing(redis.Redis):
        def parse_response(self, *arguments: Any, **options: Any) -> Any:
            return super().parse_response(*arguments, **options)

    with mock.patch("redismutex._log.is_first", return_value=True):
        RedisMutex(Routing(connection_pool=conn.connection_pool), after_restart="local")
    assert "They get no failover pause" in caplog.text


def test_wrong_variable_is_refused(conn: redis.Redis, key: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(VARIABLE, "nonsense")
    with pytest.raises(MutexConfigError, match=VARIABLE):
        RedisMutex(conn, transport="client").try_acquire(key)


@linux_only
def test_uptime_that_stands_still_ends_the_wait(remote: redis.Redis, caplog: pytest.LogCaptureFixture) -> None:
    class Still(Counting):
        def execute_command(self, *words: Any, **options: Any) -> Any:
            if words[0] == "EVALSHA":
                raise redis.exceptions.NoScriptError("No matching script")
            if words[0] == "EVAL":
                words = (words[0], words[1].replace("uptime_in_seconds", "uptime_in_days"), *words[2:])
            return super().execute_command(*words, **options)

    client = Still(connection_pool=remote.connection_pool)
    began = time.monotonic()
    RedisMutex(client, **PATIENT).acquire("key").release()
    assert 3 <= time.monotonic() - began < PATIENCE
    assert caplog.text.count("does not grow") == 1
    client.commands = 0
    with RedisMutex(client, **PATIENT).acquire("key"):
        assert client.commands == 1


@pytest.mark.parametrize("is_young", [False, True])
def test_free_lock_takes_one_round_trip(own_server: Callable[..., Server], is_young: bool) -> None:
    server = own_server(young=is_young)
    client = Counting.from_url(server.url)
    RedisMutex(client, **PATIENT).acquire("key").release()
    client.commands = 0
    with RedisMutex(client, **PATIENT).acquire("key"):
        assert client.commands == 1
