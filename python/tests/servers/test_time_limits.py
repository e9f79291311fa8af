"""Silence ends a call after `reply_timeout`; a slow link or one dead connection does not.

The URLs and clients are built from addresses, so that the package's default applies.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import itertools
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any, Callable, NamedTuple, Optional
from urllib.parse import urlencode

import pytest
import redis
import redis.asyncio
from redis.backoff import NoBackoff
from redis.retry import Retry

import redismutex
from redismutex import Lock, MutexConfigError, MutexUnavailableError, RedisMutex, aio
from support.host import unix_only
from support.processes import run_program
from support.relay import Relay
from support.servers import Server, running_sentinel
from support.tls import Encrypted
from support.waiting import LONG_LEASE, PATIENT, done, eventually

pytestmark = pytest.mark.timed

HOST = "127.0.0.1"
ROUND_TRIP = 0.3
APIS = (redismutex, aio)


def at_once(cases: dict[str, Callable[[], Any]]) -> None:
    """Runs the cases side by side, since they mostly wait, and reports all that fail."""

    def run(case: Callable[[], Any]) -> None:
        if inspect.iscoroutine(outcome := case()):
            asyncio.run(outcome)

    with ThreadPoolExecutor(len(cases)) as pool:
        runs = {name: pool.submit(run, case) for name, case in cases.items()}
    failed = [f"{name}: {one.exception()!r}" for name, one in runs.items() if one.exception()]
    assert not failed, f"{len(failed)} of {len(cases)} failed:\n" + "\n".join(failed)


def new_key() -> str:
    return f"test:{uuid.uuid4()}"


# --- first tries over a slow link


class SlowLink(NamedTuple):
    #: The port that clients are told. Every address that it announces is behind a relay.
    port: int
    url: Callable[[int], str]
    client: Callable[[int], Any]


def with_tls(server: Server, place: Path, stack: contextlib.ExitStack) -> SlowLink:
    encrypted = Encrypted(server, place)
    stack.callback(encrypted.end)
    return SlowLink(
        encrypted.port,
        lambda port: f"rediss://{HOST}:{port}/1?{urlencode(encrypted.files())}",
        lambda port: redis.Redis(HOST, port, db=1, ssl=True, **encrypted.files()),
    )


def with_sentinel(server: Server, place: Path, stack: contextlib.ExitStack) -> SlowLink:
    primary = stack.enter_context(Relay(server.port, ROUND_TRIP))
    port = stack.enter_context(running_sentinel(f"sentinel monitor it {HOST} {primary.port} 1"))

    def hears_the_primary() -> bool:
        with contextlib.suppress(redis.ConnectionError), redis.Redis(HOST, port) as sentinel:
            return bool(sentinel.sentinel_master("it")["runid"])
        return False

    eventually(hears_the_primary)
    return SlowLink(
        port,
        lambda port: f"redis+sentinel://{HOST}:{port}/it/0",
        lambda port: redis.Sentinel([(HOST, port)]).master_for("it"),
    )


def on_a_cluster(server: Server, _: Path, stack: contextlib.ExitStack) -> SlowLink:
    node = stack.enter_context(redis.Redis(HOST, server.port))
    node.config_set("cluster-announce-ip", HOST)
    node.config_set("cluster-announce-port", stack.enter_context(Relay(server.port, ROUND_TRIP)).port)
    node.execute_command("CLUSTER", "ADDSLOTS", *range(16384))
    eventually(lambda: b"cluster_state:ok" in node.execute_command("CLUSTER", "INFO", NEVER_DECODE=True))
    return SlowLink(
        server.port, lambda port: f"redis+cluster://{HOST}:{port}", lambda port: redis.RedisCluster(HOST, port)
    )


def try_by_mutex(url: str) -> None:
    guard = RedisMutex(url).try_acquire(new_key())
    assert guard is not None
    guard.release()


def try_by_lock(client: Any) -> None:
    lock = Lock(client, new_key(), timeout=LONG_LEASE)
    assert lock.acquire(blocking=False)
    lock.release()


def try_by_command_line(url: str) -> None:
    program = Path(sys.executable).with_name("redismutex")
    ended = run_program([program, "run", "-n", "--url", url, new_key(), "--", "echo", "ran"])
    assert (ended.returncode, ended.stdout) == (0, "ran\n"), ended.stderr


@unix_only
@pytest.mark.parametrize("topology", [with_tls, with_sentinel, on_a_cluster])
def test_cold_tries_succeed_over_a_slow_link(
    topology: Callable[..., SlowLink], own_server: Callable[..., Server], tmp_path: Path
) -> None:
    server = own_server("--cluster-enabled", "yes" if topology is on_a_cluster else "no")
    with contextlib.ExitStack() as stack:
        link = topology(server, tmp_path, stack)

        def ports() -> list[int]:
            # Mutexes with one address would share their connections.
            return [stack.enter_context(Relay(link.port, ROUND_TRIP)).port for _ in range(8)]

        # `RedisCluster()` keeps the GIL so busy that the relays would fall silent during a try.
        with ThreadPoolExecutor(8) as pool:
            tries = [partial(try_by_lock, client) for client in pool.map(link.client, ports())]
        tries += [partial(way, link.url(port)) for way in (try_by_mutex, try_by_command_line) for port in ports()]
        at_once({f"{one.func.__name__} {number}": one for number, one in enumerate(tries)})


# --- the setting

STALL = 6


def test_client_and_setting_decide_how_long_a_try_waits(quiet_server: Server) -> None:
    def client(socket_timeout: Any) -> redis.Redis:
        return redis.Redis(HOST, quiet_server.port, socket_timeout=socket_timeout)

    url = f"redis://{HOST}:{quiet_server.port}"
    default, short = (2.7, 4.9), (0.45, 2.7)
    # A mutex, and the bounds in which its try fails, or `None` if it outlasts the stall.
    rows = {
        "socket_timeout=30": (RedisMutex(client(30)), None),
        "socket_timeout=30 in asyncio": (
            aio.RedisMutex(redis.asyncio.Redis(host=HOST, port=quiet_server.port, socket_timeout=30)),
            None,
        ),
        "socket_timeout=30 in the URL": (RedisMutex(f"{url}?socket_timeout=30"), None),
        "socket_timeout=30 in the client's URL": (RedisMutex(redis.from_url(f"{url}?socket_timeout=30")), None),
        "socket_timeout=None": (RedisMutex(client(None)), default),
        "socket_timeout=5": (RedisMutex(client(5)), default),
        "reply_timeout=30": (RedisMutex(client(1), reply_timeout=timedelta(seconds=30)), None),
        "reply_timeout before socket_timeout": (RedisMutex(client(30), reply_timeout=0.5), short),
        "reply_timeout before the URL": (RedisMutex(f"{url}?reply_timeout=30", reply_timeout=0.5), short),
    }

    async def tries(mutex: Any, fails_in: Any) -> None:
        begun = time.monotonic()
        if fails_in is None:
            await done((await done(mutex.try_acquire(new_key()))).release())
            assert time.monotonic() - begun > default[0], "the server did not stall"
            return
        with pytest.raises(MutexUnavailableError):
            await done(mutex.try_acquire(new_key()))
        assert fails_in[0] < time.monotonic() - begun < fails_in[1]

    def resume() -> None:
        time.sleep(STALL)
        quiet_server.signal("SIGCONT")

    quiet_server.signal("SIGSTOP")
    at_once({"stall": resume, **{name: partial(tries, *row) for name, row in rows.items()}})


@pytest.mark.parametrize("value", [0, -1, float("nan"), float("inf"), "3", True])
def test_bad_reply_timeout_is_refused_by_name(server: Server, key: str, value: Any) -> None:
    with pytest.raises((MutexConfigError, TypeError), match=r"^(?!.*unexpected keyword).*reply_timeout"):
        RedisMutex(f"redis://{HOST}:{server.port}", reply_timeout=value).try_acquire(key)


def test_client_transport_refuses_reply_timeout_but_not_socket_timeout(server: Server, key: str) -> None:
    client = redis.Redis(HOST, server.port, socket_timeout=30)
    with pytest.raises(MutexConfigError, match=r"reply_timeout.*native"):
        RedisMutex(client, transport="client", reply_timeout=30).try_acquire(key)
    RedisMutex(client, transport="client", **PATIENT).acquire(key).release()


# --- a NAT forgets the open connections


async def try_after(nat: Relay, api: Any, key: str) -> None:
    mutex = api.RedisMutex(nat.url, **PATIENT)
    assert not await done(mutex.locked(key))
    nat.forget_flows()
    await done((await done(mutex.try_acquire(key))).release())


async def release_after(nat: Relay, api: Any, key: str) -> None:
    guard = await done(api.RedisMutex(nat.url, **PATIENT).acquire(key))
    nat.forget_flows()
    await done(guard.release())


async def end_of_block_after(nat: Relay, api: Any, key: str) -> None:
    block = api.RedisMutex(nat.url, **PATIENT).acquire(key)
    if api is aio:
        async with block:
            nat.forget_flows()
    else:
        with block:
            nat.forget_flows()


async def holder_after(nat: Relay, api: Any, key: str) -> None:
    mutex = api.RedisMutex(nat.url, **PATIENT)
    guard = await done(mutex.acquire(key))
    nat.forget_flows()
    assert (await done(mutex.holder(key))).value == guard.value
    await done(guard.release())


async def each_call_of_lock_after(nat: Relay, api: Any, key: str) -> None:
    lock = api.Lock(nat.url, key, timeout=LONG_LEASE)
    assert not await done(lock.locked())
    for call in (lambda: lock.acquire(blocking=False), lambda: lock.extend(10), lock.reacquire):
        nat.forget_flows()
        assert await done(call())
    nat.forget_flows()
    await done(lock.release())


def test_calls_succeed_after_a_nat_has_forgotten_the_connection(server: Server) -> None:
    async def run(call: Callable[..., Any], api: Any) -> None:
        key = new_key()
        with Relay(server.port) as nat:
            await call(nat, api, key)
            assert not server.client().exists(key)

    calls = (try_after, release_after, end_of_block_after, holder_after, each_call_of_lock_after)
    at_once({f"{call.__name__}, {api.__name__}": partial(run, call, api) for call in calls for api in APIS})


# --- the first copy of a repeated request arrives late


def with_each_lock(server: Server, check: Callable[[Any, Relay, bool], Any]) -> None:
    """Runs `check(lock, relay, closes)` for each API, kind of lock, and fault of the connection."""

    async def run(api: Any, limit: Optional[int], closes: bool) -> None:
        with Relay(server.port) as relay:
            lock = api.Lock(relay.url, new_key(), timeout=LONG_LEASE, limit=limit)
            # This loads the scripts, without which a late request would do nothing.
            for call in (lock.acquire, lock.reacquire, lock.release):
                await done(call())
            await check(lock, relay, closes)

    rows = itertools.product(APIS, (None, 2), (False, True))
    at_once(
        {f"{api.__name__}, {limit=}, {closes=}": partial(run, api, limit, closes) for api, limit, closes in rows}
    )


EXTENSIONS = {
    "extend": lambda lock: lock.extend(30),
    "reacquire": lambda lock: lock.reacquire(),
    "shorten": lambda lock: lock.extend(20, replace_ttl=True),
}


@pytest.mark.parametrize("extension", EXTENSIONS)
def test_late_extension_does_not_shorten_a_later_one(server: Server, conn: redis.Redis, extension: str) -> None:
    async def check(lock: Any, relay: Relay, closes: bool) -> None:
        assert await done(lock.acquire())
        relay.hold_next(lock.local.token, closes)
        assert await done(EXTENSIONS[extension](lock))
        assert await done(lock.extend(600, replace_ttl=True))
        await asyncio.to_thread(relay.deliver)
        assert conn.pttl(lock.name) > 500_000
        await done(lock.release())

    with_each_lock(server, check)


def test_late_acquire_leaves_no_lock_behind(server: Server, conn: redis.Redis) -> None:
    async def check(lock: Any, relay: Relay, closes: bool) -> None:
        relay.hold_next(lock.name.encode(), closes)
        assert await done(lock.acquire())
        await done(lock.release())
        await asyncio.sleep(0.5)
        await asyncio.to_thread(relay.deliver)
        await asyncio.to_thread(eventually, lambda: not conn.exists(lock.name), 10)

    with_each_lock(server, check)


def test_acquire_with_a_token_is_not_repeated(server: Server, key: str) -> None:
    with Relay(server.port) as relay:
        client = redis.Redis(HOST, relay.port, socket_timeout=2, retry=Retry(NoBackoff(), 0))
        relay.hold_next(b"not-unique")
        with pytest.raises(redis.TimeoutError):
            Lock(client, key, timeout=LONG_LEASE).acquire(token="not-unique")
        assert sum(b"not-unique" in request for request in relay.requests) == 1
