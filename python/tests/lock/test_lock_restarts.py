"""A `Lock` gets through a restart where redis-py's does, and remembers the server from call to call."""

from __future__ import annotations

import asyncio
import functools
import gc
import pickle
import threading
import time
from collections.abc import Callable
from typing import Any

import pytest
import redis.asyncio
import valkey.asyncio
from redis.backoff import ConstantBackoff
from redis.retry import Retry

import redismutex
from redismutex import Lock, MutexPausedError, aio
from support.locks import pause
from support.servers import Server
from support.waiting import PATIENCE, Stopwatch, done

HOUR = 3600
# Without a limit of the client, only `reply_timeout` ends the retries.
ENDLESS = Retry(ConstantBackoff(1), -1)
both_classes = pytest.mark.parametrize("kind", [Lock, aio.Lock], ids=["threads", "asyncio"])


def lock_with(retry: Retry, server: Server, kind: Any, **settings: Any) -> Any:
    client = (redis if kind is Lock else redis.asyncio).Redis(host="127.0.0.1", port=server.port, retry=retry)
    return kind(client, "key", HOUR, after_restart="grant_at_once", **{"reply_timeout": PATIENCE, **settings})


@both_classes
@pytest.mark.parametrize(("call", "result"), [("acquire", True), ("try", True), ("locked", False)])
async def test_call_outlasts_an_outage_if_its_client_would(
    quiet_server: Server, kind: Any, call: str, result: bool
) -> None:
    retry = (Retry if kind is Lock else redis.asyncio.retry.Retry)(ConstantBackoff(1), PATIENCE)
    lock = lock_with(retry, quiet_server, kind, blocking=call != "try")
    quiet_server.kill()
    start = threading.Timer(2.5, quiet_server.start)
    start.start()
    try:
        assert await done(lock.locked() if call == "locked" else lock.acquire()) is result
    finally:
        start.join()


@pytest.mark.timed
@pytest.mark.parametrize(
    ("retry", "settings"), [(Retry(ConstantBackoff(0.5), 2), {}), (ENDLESS, {"reply_timeout": 1})]
)
def test_retries_end_with_those_of_the_client_or_the_reply_timeout(
    quiet_server: Server, retry: Retry, settings: dict[str, Any]
) -> None:
    quiet_server.kill()
    began = time.monotonic()
    with Stopwatch() as watch, pytest.raises(redis.ConnectionError):
        lock_with(retry, quiet_server, Lock, **settings).acquire()
    # Either limit is one second, and the default `reply_timeout` would be five.
    assert time.monotonic() - began >= 1 and watch.seconds < 4


def test_full_server_is_not_asked_again(own_server: Callable[..., Server]) -> None:
    server = own_server("--maxmemory", "1")
    with Stopwatch() as watch, pytest.raises(redis.ConnectionError, match="OOM"):
        lock_with(ENDLESS, server, Lock).acquire()
    assert watch.seconds < PATIENCE / 2


@both_classes
async def test_new_lock_of_a_url_notices_an_empty_restart(quiet_server: Server, kind: Any) -> None:
    async def use() -> None:
        lock = kind(quiet_server.url, "key", HOUR, blocking=False)
        assert await done(lock.acquire())
        await done(lock.release())

    await use()
    gc.collect()
    await asyncio.to_thread(quiet_server.kill)
    quiet_server.start()
    with pytest.raises(MutexPausedError):
        await use()


@both_classes
@pytest.mark.parametrize("library", [redis, valkey], ids=["redis-py", "valkey-py"])
async def test_pause_reaches_the_handlers_of_a_busy_lock_and_of_an_outage(quiet_server, kind, library, caplog):
    pause(quiet_server)
    client = (library if kind is Lock else library.asyncio).from_url(quiet_server.url)
    lock = kind(client, "key", HOUR, blocking_timeout=0.1)
    for call in (
        lock.acquire,
        lambda: lock.acquire(blocking=False),
        lock.__enter__ if kind is Lock else lock.__aenter__,
    ):
        with pytest.raises(MutexPausedError, match="paused for") as caught:
            await done(call())
        for error in (caught.value, pickle.loads(pickle.dumps(caught.value))):
            assert isinstance(error, library.ConnectionError) and isinstance(error, library.exceptions.LockError)
            assert error.retry_after > 0 and error.key == error.lock_name == "key"
    assert caplog.text.count("although it may be free") == 1


@both_classes
async def test_refusal_in_a_pause_is_logged_once_with_only_the_safe_step(quiet_server, kind, caplog):
    pause(quiet_server)
    for _ in range(3):
        assert not await done(kind(quiet_server.url, "key", HOUR, on_pause="return_false").acquire(blocking=False))
    assert caplog.text.count("acquire returned False") == 1
    assert "grant_at_once" not in caplog.text
    lock_class = functools.partial(kind, after_failover="grant_at_once")
    client = (redis if kind is Lock else redis.asyncio).from_url(quiet_server.url)
    assert await done(client.lock("key", HOUR, lock_class=lock_class).acquire(blocking=False))


@pytest.mark.timed
def test_lock_that_skips_the_pause_does_not_lengthen_it(quiet_server):
    hasty = Lock(quiet_server.url, "saves work", HOUR, after_failover="grant_at_once")
    careful = redismutex.RedisMutex(quiet_server.url)
    with hasty, careful.acquire("key"):
        pass
    quiet_server.kill()
    quiet_server.start()
    # The lock that only saves work comes first, and begins the pause.
    assert hasty.acquire()
    with pytest.raises(MutexPausedError) as caught:
        careful.try_acquire("key")
    assert caught.value.retry_after <= 7
