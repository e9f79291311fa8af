"""Mutexes that share a connection wait at a young server for their own `expiry`."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from redismutex import MutexPausedError, RedisMutex, aio
from redismutex._mutex.blocking_inner import leaving_young_server
from support.host import linux_only
from support.processes import run_script
from support.runtimes import PATCH
from support.servers import REMOTE_HOST, REMOTE_OPTIONS, Server
from support.waiting import LONG_LEASE, PATIENCE, Stopwatch

pytestmark = linux_only


@pytest.fixture
def url(own_server: Callable[..., Server]) -> str:
    return own_server(*REMOTE_OPTIONS, young=True).url.replace("127.0.0.1", REMOTE_HOST)


def wait_of(mutex: RedisMutex) -> float:
    """For how long the server stays young for a call of `mutex` with a short lease."""
    with leaving_young_server(within=0), pytest.raises(MutexPausedError) as paused:
        mutex.try_acquire("key", expiry=1)
    assert paused.value.retry_after is not None
    return paused.value.retry_after


@pytest.mark.timed
def test_default_lease_does_not_wait_for_that_of_the_first_mutex(url: str) -> None:
    first, second = RedisMutex(url, expiry=LONG_LEASE), RedisMutex(url)
    assert wait_of(first) > 30
    assert 3 < wait_of(second) <= 8


def test_short_lease_of_the_first_mutex_shortens_no_other_wait(url: str) -> None:
    first = RedisMutex(url, expiry=1)
    assert not first.locked("key")
    assert wait_of(RedisMutex(url, expiry=LONG_LEASE)) > 30


def test_follower_sees_a_free_lock_after_the_wait_of_its_own_mutex(url: str) -> None:
    first = RedisMutex(url, expiry=LONG_LEASE)
    with RedisMutex(url, after_failover="grant_at_once").acquire("key"):
        leader = first.holder("key")
    with Stopwatch() as watch:
        assert RedisMutex(url, expiry=1, renew=True).next_holder("key", leader) is None
    assert watch.seconds < PATIENCE


async def test_task_does_not_wait_for_the_lease_of_the_first_mutex(url: str) -> None:
    first = aio.RedisMutex(url, expiry=LONG_LEASE)
    assert not await first.locked("key")
    with Stopwatch() as watch:
        guard = await aio.RedisMutex(url, expiry=1, renew=True).acquire("key")
    guard.leak()
    assert watch.seconds < PATIENCE


def test_greenlet_does_not_wait_for_the_lease_of_the_first_mutex(url: str) -> None:
    script = f"""{PATCH["gevent"]}
import sys, time, redismutex
first = redismutex.RedisMutex(sys.argv[1], expiry={LONG_LEASE})
first.locked("key")
began = time.monotonic()
redismutex.RedisMutex(sys.argv[1], expiry=1, renew=True).acquire("key").leak()
print(time.monotonic() - began < {PATIENCE})
"""
    ran = run_script(script, url)
    assert ran.stdout == "True\n", ran.stderr
