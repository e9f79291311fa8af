"""Every documented form of the API, for `mypy --strict` in `cargo xtask check`. It is never run."""

from __future__ import annotations

import asyncio
import json
import pickle
import threading
from datetime import datetime, timedelta
from typing import Any, Literal, Optional
from uuid import UUID
from zoneinfo import ZoneInfo

from typing_extensions import assert_type

import redismutex
from redismutex import (
    Guard,
    Holder,
    MultiGuard,
    MutexError,
    MutexPausedError,
    RedisMutex,
    aio,
    once,
    single_flight,
    telemetry,
    with_redismutex,
)
from redismutex.apscheduler import start_in_one_process
from redismutex.celery import MutexTask
from redismutex.django import cache_client, cache_lock, with_cache_lock

URL = "redis://localhost:6379/1"


def blocking(order: UUID) -> None:
    mutex = RedisMutex(URL, block_time=None, expiry=timedelta(seconds=12), renew=True, on_lost="log")
    mutex.expiry, mutex.prefix = 3.5, "app:"
    with mutex.acquire_lock(order, block_time=None, expiry=3) as held:
        assert_type(held.fence, Optional[int])
        held.extend(60)
        print(mutex.key, mutex.value, mutex.locked(), mutex.transport)
    mutex.acquire_lock(7).release_lock()
    with mutex.acquire(("user", 7), limit=5, permits=2) as guard:
        assert_type(guard, Guard)
        assert_type(guard.lost.wait(0.1), bool)
        guard.downgrade()
        guard.leak()
    with mutex.adopt(guard.key, guard.value):
        assert_type(mutex.holder(guard.key), Optional[Holder])
    assert_type(mutex.try_acquire(b"key", shared=True), Optional[Guard])
    with mutex.acquire_all([order, "account:3"]) as several:
        assert_type(several, MultiGuard)
        assert_type([several.fences[key] for key in several.keys], list[Optional[int]])
    if turn := mutex.once("cleanup", cron="5 3 * * *", tz=ZoneInfo("UTC"), max_late=60):
        with turn:
            assert_type(turn.due, datetime)
    else:
        assert_type(turn.next, datetime)
    for each in mutex.repeat("report", 3600, retries=1, retry_delay=5, stop=threading.Event()):
        assert_type(each, redismutex.Turn)
    assert_type(mutex.lead("outbox", lambda guard: guard.value), str)
    assert_type(mutex.lead("outbox", lambda guard: guard.value, threading.Event()), Optional[str])
    assert_type(mutex.next_holder("outbox", mutex.holder("outbox")), Optional[Holder])
    assert_type(mutex.get_or_compute("page", lambda: b"text", ttl=5), bytes)
    try:
        RedisMutex.local().release_by_force("key")
    except MutexPausedError as paused:
        assert_type(paused.retry_after, float)
    except MutexError as error:
        mutex.locked(error.key)
    redismutex.stop_local_server(force=True)


async def awaited() -> None:
    mutex = aio.RedisMutex([URL, URL, URL], reentrant=True)
    async with mutex.acquire_lock("key") as held, mutex.acquire_all(["a", "b"]) as several:
        assert_type(held.fence, Optional[int])
        assert_type(several, aio.MultiGuard)
    guard = await asyncio.wait_for(mutex.acquire("key"), 5)
    assert_type(await asyncio.create_task(mutex.acquire("key")), aio.Guard)
    assert_type(await guard.lost, bool)
    await guard.release()
    if turn := await mutex.once("report", 3600):
        async with turn:
            await turn.finish(0)
    async for each in mutex.repeat("report", cron="@daily"):
        assert_type(each, aio.Turn)
    assert_type(await mutex.lead("outbox", lambda guard: guard.lost.wait()), bool)
    assert_type(await mutex.next_holder("outbox"), Optional[Holder])
    assert_type(await mutex.get_or_compute("page", lambda: asyncio.sleep(0, b"text")), bytes)


def count(user: int) -> int:
    return user


async def fetch(user: int) -> int:
    return user


class per_user(with_redismutex):
    def generate_key(self, user: int) -> str:
        return f"user:{user}"


class per_user_or_skip(with_redismutex[Literal["skip"]]):
    def generate_key(self, user: int) -> UUID:
        return UUID(int=user)


class Account:
    @with_redismutex(URL, lambda self, amount: f"account:{id(self)}")
    def pay(self, amount: int) -> str:
        return "paid"

    @with_redismutex(URL, "audit", on_busy="skip")
    def audit(self) -> str:
        return "done"


async def decorated(order: UUID) -> None:
    assert_type(with_redismutex(URL, order)(count)(1), int)
    assert_type(with_redismutex(URL, "key", on_busy="retry")(count)(1), int)
    assert_type(with_redismutex(URL, "key", on_busy="skip")(count)(1), Optional[int])
    assert_type(with_redismutex(URL, keys=lambda user: [user, order])(count)(1), int)
    assert_type(await with_redismutex(URL, keys=["a", "b"])(fetch)(1), int)
    assert_type(await with_redismutex(URL, "key", on_busy="skip")(fetch)(1), Optional[int])
    assert_type(per_user(URL, block_time=2)(count)(1), int)
    assert_type(per_user_or_skip(URL, on_busy="skip")(count)(1), Optional[int])
    assert_type(Account().pay(1), str)
    assert_type(Account().audit(), Optional[str])
    assert_type(once(URL, str, every=3600, retries=1)(count)(1), Optional[int])
    assert_type(await once(URL, str, cron="5 3 * * *", tz="UTC")(fetch)(1), Optional[int])
    assert_type(single_flight(URL, lambda user: f"profile:{user}", serializer=json)(count)(1), int)
    assert_type(await single_flight(URL, str, ttl=5, serializer=pickle)(fetch)(1), int)
    single_flight(URL, str, ttl=lambda result: result, on_unavailable="compute")(count).invalidate(1)
    assert_type(with_cache_lock("key", using="locks", expiry=30)(count)(1), int)
    assert_type(with_cache_lock("key", on_busy="skip")(count)(1), Optional[int])


class Limited(MutexTask):
    mutex_key = "partner-api"
    mutex_on_busy = "retry"
    mutex_settings = {"limit": 5}


def frameworks(scheduler: Any) -> None:
    with cache_lock("report", using="locks", renew=True) as guard:
        assert_type(guard, Guard)
    start_in_one_process(scheduler, cache_client(raw_keys=True), "apscheduler:shop", expiry=10)
    telemetry.measure()


def unknown_keywords(mutex: RedisMutex) -> None:
    # `--strict` reports an `ignore` that is not needed.
    mutex.acquire("report", timeout=5)  # type: ignore[call-arg]
    RedisMutex("redis://host", ttl=5)  # type: ignore[call-arg]
