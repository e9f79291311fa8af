"""The release of a `Lock` on another event loop, and during an outage."""

import asyncio
import uuid
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Callable, Union

import pytest
import redis.asyncio
from redis.exceptions import LockNotOwnedError

from redismutex import Lock, aio
from support.servers import Server
from support.waiting import PATIENCE, done, end_other_tasks, eventually_async

HOUR = 3600
MIN_HOLD_SECONDS = 600
BRIEF_LEASE_SECONDS = 8
# A guard retries for one lease from the failure, and its last try may take this long.
LAST_TRY_SECONDS = 3
OUTAGE_SECONDS = BRIEF_LEASE_SECONDS + LAST_TRY_SECONDS + 2
# How long a wrong retry has to show itself, after the right ones have arrived.
WATCH_SECONDS = 0.6


@pytest.mark.parametrize("first_loop", ["ended", "closed", "idle"])
def test_another_event_loop_releases_a_renewed_lock(server, conn, key, transport, first_loop):
    client, loop = redis.asyncio.from_url(server.url), asyncio.new_event_loop()
    lock = aio.Lock(client, key, transport=transport)

    async def run(operation):
        await operation()
        await client.connection_pool.disconnect()

    (asyncio.run if first_loop == "ended" else loop.run_until_complete)(run(lock.acquire))
    if first_loop != "idle":
        loop.close()
    assert conn.exists(key)
    asyncio.run(run(lock.release))
    assert not conn.exists(key)
    if first_loop == "idle":
        loop.run_until_complete(end_other_tasks())
        loop.close()


# Each case tells the story of one lock. The outage is long, so the cases share it: a case yields
# the event that it needs next, and goes on when that has happened.
Case = AsyncIterator[str]
KILL = "the server is saved and killed"
RESTART = "the server starts again after OUTAGE_SECONDS"

AnyLock = Union[Lock, aio.Lock]
NewLock = Callable[..., AnyLock]


async def fail_to_release(lock: AnyLock) -> None:
    with pytest.raises(redis.ConnectionError):
        await done(lock.release())


async def assert_second_release_spares_the_next_holder(lock: AnyLock, conn: redis.Redis) -> None:
    conn.set(lock.name, "next")
    await done(lock.release())
    assert lock.local.token is None
    assert conn.get(lock.name) == b"next"


async def plain_lock_is_freed(new_lock: NewLock, conn: redis.Redis) -> Case:
    lock = new_lock("plain", timeout=HOUR)
    assert await done(lock.acquire())
    yield KILL
    await fail_to_release(lock)
    # The background may free the lock at any moment, so its holder must not go on.
    assert not await done(lock.owned())
    with pytest.raises(LockNotOwnedError):
        await done(lock.reacquire())
    yield RESTART
    await eventually_async(lambda: not conn.exists(lock.name))
    await assert_second_release_spares_the_next_holder(lock, conn)


async def renewed_lock_is_freed(new_lock: NewLock, conn: redis.Redis) -> Case:
    lock = new_lock("renewed", timeout=None, expiry=HOUR)
    assert await done(lock.acquire())
    yield KILL
    await fail_to_release(lock)
    yield RESTART
    await eventually_async(lambda: not conn.exists(lock.name))
    await assert_second_release_spares_the_next_holder(lock, conn)


async def extended_lock_is_freed_after_its_first_lease(new_lock: NewLock, conn: redis.Redis) -> Case:
    lock = new_lock("extended", timeout=HOUR)
    lock.timeout = BRIEF_LEASE_SECONDS
    assert await done(lock.acquire())
    await done(lock.extend(HOUR))
    yield KILL
    await fail_to_release(lock)
    yield RESTART
    await eventually_async(lambda: not conn.exists(lock.name))


async def lease_is_cut_to_min_hold(new_lock: NewLock, conn: redis.Redis) -> Case:
    lock = new_lock("min_hold", timeout=HOUR, min_hold=MIN_HOLD_SECONDS)
    assert await done(lock.acquire())
    yield KILL
    await fail_to_release(lock)
    yield RESTART
    await eventually_async(lambda: conn.ttl(lock.name) <= MIN_HOLD_SECONDS)
    assert conn.ttl(lock.name) > MIN_HOLD_SECONDS - 2 * PATIENCE


async def lock_with_a_passed_token_stays(new_lock: NewLock, conn: redis.Redis) -> Case:
    lock = new_lock("passed", timeout=HOUR)
    assert await done(lock.acquire(token=str(uuid.uuid4())))
    yield KILL
    await fail_to_release(lock)
    yield RESTART
    assert conn.exists(lock.name)


async def lock_with_an_assigned_token_stays(new_lock: NewLock, conn: redis.Redis) -> Case:
    lock = new_lock("assigned", timeout=HOUR)
    assert await done(lock.acquire())
    lock.local.token = str(uuid.uuid4())
    conn.set(lock.name, lock.local.token)
    yield KILL
    await fail_to_release(lock)
    yield RESTART
    assert conn.exists(lock.name)


async def lock_with_its_own_script_stays(new_lock: NewLock, conn: redis.Redis) -> Case:
    lock = new_lock("script", timeout=HOUR)
    lock.LUA_RELEASE_SCRIPT = "return redis.call('del', KEYS[1])"
    assert await done(lock.acquire())
    yield KILL
    await fail_to_release(lock)
    yield RESTART
    assert conn.exists(lock.name)


async def retries_end_with_the_lease(new_lock: NewLock, conn: redis.Redis) -> Case:
    lock = new_lock("ended", timeout=HOUR)
    lock.timeout = BRIEF_LEASE_SECONDS
    assert await done(lock.acquire())
    # The key outlives the lease that the object knows, so that a late retry would show.
    assert conn.expire(lock.name, HOUR)
    yield KILL
    await fail_to_release(lock)
    yield RESTART
    assert conn.exists(lock.name)


RETRIED = (
    plain_lock_is_freed,
    renewed_lock_is_freed,
    extended_lock_is_freed_after_its_first_lease,
    lease_is_cut_to_min_hold,
)
NOT_RETRIED = (
    lock_with_a_passed_token_stays,
    lock_with_an_assigned_token_stays,
    lock_with_its_own_script_stays,
    retries_end_with_the_lease,
)


async def run_until(event: str, cases: list[Case]) -> None:
    for case in cases:
        assert await case.__anext__() == event


async def run_to_end(cases: list[Case]) -> None:
    for case in cases:
        assert [event async for event in case] == []


async def play_cases(server: Server, kind: type[AnyLock], transport: str) -> None:
    library = redis if kind is Lock else redis.asyncio
    client = library.from_url(server.url)
    conn = server.client()
    new_lock = partial(kind, client, transport=transport)
    retried = [case(new_lock, conn) for case in RETRIED]
    not_retried = [case(new_lock, conn) for case in NOT_RETRIED]

    await run_until(KILL, not_retried + retried)
    conn.save()
    server.kill()
    await run_until(RESTART, not_retried + retried)
    await asyncio.sleep(OUTAGE_SECONDS)
    server.start()
    await run_to_end(retried)
    await asyncio.sleep(WATCH_SECONDS)
    await run_to_end(not_retried)

    await end_other_tasks()
    await done(client.connection_pool.disconnect())


def test_release_that_meets_a_restart_is_retried(own_server, monkeypatch):
    """The variants wait side by side, each with its own server, thread and event loop."""
    monkeypatch.setattr("redismutex._calls.RETRY_SECONDS", 0.0)
    variants = [(kind, transport) for kind in (Lock, aio.Lock) for transport in ("native", "client")]
    with ThreadPoolExecutor(len(variants)) as pool:
        plays = {it: pool.submit(asyncio.run, play_cases(own_server(), *it)) for it in variants}
    failures = {variant: play.exception() for variant, play in plays.items() if play.exception()}
    if failures:
        raise AssertionError(failures) from next(iter(failures.values()))
