"""Where a credential provider is asked. `test_gevent.py` has the greenlets."""

from __future__ import annotations

import asyncio
import contextvars
import gc
import threading
import time
import weakref

import pytest
import redis
import redis.asyncio
from redis.backoff import ConstantBackoff, NoBackoff
from redis.retry import Retry

from redismutex import Lock, MutexError, MutexUnavailableError, RedisMutex, aio
from redismutex._runtime.threads import call_on_thread
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, SHORT_LEASE, eventually, eventually_async

LOGIN = ("default", "any")
# Longer than the core reuses a login.
REUSE_SECONDS = 1.1


class AsyncOnly(redis.CredentialProvider):
    def __init__(self):
        self.calls = []

    async def get_credentials_async(self):
        self.calls.append("awaited")
        await self.fetch()
        return LOGIN

    async def fetch(self):
        await asyncio.sleep(0)


class RefusesToBlock(AsyncOnly):
    def get_credentials(self):
        raise NotImplementedError


class Both(AsyncOnly):
    def get_credentials(self):
        self.calls.append("blocking")
        return LOGIN


class Streaming(Both):
    def on_next(self, callback):
        pass


def mutex_with(server, provider, **settings):
    client = redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=1, credential_provider=provider)
    return aio.RedisMutex(client, reply_timeout=PATIENCE, **{**PATIENT, **settings})


async def lock_once(mutex, key):
    async with mutex.acquire(key):
        assert mutex.transport == "native"


def block_loop(seconds):
    time.sleep(seconds)


def expire_logins(server):
    time.sleep(REUSE_SECONDS)
    server.client().client_kill_filter(_type="normal", skipme=True)


def wait_for_renewal(server, key):
    conn = server.client()
    left = [conn.pttl(key)]

    def has_grown():
        left.append(conn.pttl(key))
        assert left[-1] > 0, "the lock has expired"
        return left[-1] > left[-2]

    eventually(has_grown)


@pytest.mark.parametrize("kind", [AsyncOnly, RefusesToBlock, Streaming])
async def test_provider_is_awaited_on_the_loop_in_the_first_callers_context(server, key, kind):
    """redis-entraid starts its client's token refresh in the style of its first caller."""
    tenant = contextvars.ContextVar("tenant", default=None)
    seen = set()

    class Provider(kind):
        async def fetch(self):
            seen.add((asyncio.get_running_loop(), tenant.get()))

    provider = Provider()
    tenant.set("first")
    await lock_once(mutex_with(server, provider), key)
    assert provider.calls[0] == "awaited"
    assert seen == {(asyncio.get_running_loop(), "first")}


async def test_provider_with_both_methods_is_not_awaited(server, key):
    """Its async method may block the loop, or wait for an executor that the holder's work fills."""
    provider = Both()
    await lock_once(mutex_with(server, provider), key)
    assert set(provider.calls) == {"blocking"}


async def test_streaming_provider_is_not_awaited_if_redis_py_awaits_none(server, key, monkeypatch):
    monkeypatch.delattr(redis.CredentialProvider, "get_credentials_async", raising=False)
    provider = Streaming()
    await lock_once(mutex_with(server, provider), key)
    assert set(provider.calls) == {"blocking"}


def test_context_of_the_first_caller_does_not_keep_its_loop_alive(server, key):
    own_loop = contextvars.ContextVar("own_loop")

    async def main():
        own_loop.set(asyncio.get_running_loop())
        await lock_once(mutex, key)
        return weakref.ref(asyncio.get_running_loop())

    mutex = mutex_with(server, AsyncOnly())
    loop = asyncio.run(main())
    eventually(lambda: gc.collect() is not None and loop() is None)


def test_error_that_outlives_its_fetch_does_not_delay_the_exit():
    """The exit waits until Python has dropped `reply`."""
    errors = []

    def reply(_result, error):
        errors.append(error)

    reference = weakref.ref(reply)
    call_on_thread(lambda: 1 / 0, reply)
    del reply
    eventually(lambda: errors and reference() is None)


async def test_first_login_waits_for_a_blocked_loop(server, key):
    class Provider(Streaming):
        async def fetch(self):
            block_loop(1)
            self.calls.append("answered")

    provider = Provider()
    await lock_once(mutex_with(server, provider), key)
    assert provider.calls[:2] == ["awaited", "answered"]


@pytest.mark.parametrize("base", [redis.CredentialProvider, redis.UsernamePasswordCredentialProvider])
async def test_blocking_provider_stays_off_the_loop(server, key, base):
    threads = set()

    class Provider(base):
        def get_credentials(self):
            threads.add(threading.get_ident())
            return LOGIN

    await lock_once(mutex_with(server, Provider()), key)
    assert threads and threading.get_ident() not in threads


@pytest.mark.timed
@pytest.mark.parametrize("kind", [Both, Streaming])
async def test_blocked_loop_costs_no_lock(quiet_server, key, kind):
    provider = kind()
    async with mutex_with(quiet_server, provider, renew=True, expiry=SHORT_LEASE).acquire(key) as guard:
        expire_logins(quiet_server)
        wait_for_renewal(quiet_server, key)
        assert guard.is_valid() and "blocking" in provider.calls


@pytest.mark.timed
@pytest.mark.parametrize("state", ["stopped", "closed"])
def test_loop_that_has_ended_costs_no_lock(quiet_server, key, state):
    async def acquire():
        return await mutex_with(quiet_server, Streaming(), renew=True, expiry=SHORT_LEASE).acquire(key)

    loop = asyncio.new_event_loop()
    guard = loop.run_until_complete(acquire())
    if state == "closed":
        loop.close()
    expire_logins(quiet_server)
    wait_for_renewal(quiet_server, key)
    assert guard.is_valid()
    loop.close()


async def test_streaming_provider_is_awaited_only_for_the_first_login(quiet_server, key):
    provider = Streaming()
    mutex = mutex_with(quiet_server, provider)
    await lock_once(mutex, key)
    provider.calls.clear()
    expire_logins(quiet_server)
    await lock_once(mutex, key)
    assert set(provider.calls) == {"blocking"}


async def test_async_only_provider_may_block_its_own_loop(quiet_server, key):
    async def fetch():
        block_loop(0.8)

    provider = AsyncOnly()
    mutex = mutex_with(quiet_server, provider)
    await lock_once(mutex, key)
    provider.fetch = fetch
    expire_logins(quiet_server)
    await lock_once(mutex, key)


async def test_error_of_a_provider_reaches_the_caller(server, key):
    class Provider(Streaming):
        async def fetch(self):
            raise OSError("no vault")

    provider = Provider()
    with pytest.raises(MutexUnavailableError, match="no vault"):
        await mutex_with(server, provider).try_acquire(key)
    assert "blocking" not in provider.calls


async def test_provider_that_hangs_is_cancelled(server, key, monkeypatch):
    monkeypatch.setattr("redismutex._transport.event_loop.LONGEST_SECONDS", 0.05)
    tasks = []

    class Provider(AsyncOnly):
        async def fetch(self):
            tasks.append(asyncio.current_task())
            await asyncio.Event().wait()

    with pytest.raises(MutexUnavailableError, match="credential provider"):
        await mutex_with(server, Provider()).try_acquire(key)
    await eventually_async(tasks[0].cancelled)


def test_provider_of_another_loop_is_asked_by_its_blocking_method(server, key):
    class Provider(Streaming):
        async def fetch(self):
            await other.create_future()

    other = asyncio.new_event_loop()
    provider = Provider()
    asyncio.run(lock_once(mutex_with(server, provider), key))
    other.close()
    assert provider.calls[:2] == ["awaited", "blocking"]


def test_provider_serves_several_loops_and_keeps_none_alive(server, key):
    loops = []

    async def use():
        loops.append(weakref.ref(asyncio.get_running_loop()))
        await lock_once(mutex_with(server, provider), key)

    provider = AsyncOnly()
    for _ in range(2):
        asyncio.run(use())
    eventually(lambda: gc.collect() is not None and not any(loop() for loop in loops))


def test_blocking_mutex_names_the_remedy_for_an_async_only_provider(server, key):
    client = redis.asyncio.Redis(host="127.0.0.1", port=server.port, credential_provider=AsyncOnly())
    with pytest.raises(MutexError, match=r"redismutex\.aio"):
        RedisMutex(client).try_acquire(key)


class Stale(redis.CredentialProvider):
    stale_tokens = 0

    def get_credentials(self):
        self.stale_tokens -= 1
        return ("expired", "any") if self.stale_tokens >= 0 else LOGIN


def lock_with(server, key, provider, retry):
    client = server.client(credential_provider=provider, retry=retry)
    return Lock(client, key, timeout=LONG_LEASE, blocking=False)


def test_lock_retries_a_refused_token_like_its_client(quiet_server, key):
    provider = Stale()
    lock = lock_with(quiet_server, key, provider, Retry(ConstantBackoff(1), PATIENCE))
    with lock:
        pass
    expire_logins(quiet_server)
    provider.stale_tokens = 3
    with lock:
        assert provider.stale_tokens < 0


def test_lock_reports_a_refused_token_if_its_client_does_not_retry(quiet_server, key):
    provider = Stale()
    lock = lock_with(quiet_server, key, provider, Retry(NoBackoff(), 0))
    with lock:
        pass
    expire_logins(quiet_server)
    provider.stale_tokens = 10
    with pytest.raises(MutexError, match="WRONGPASS"):
        lock.acquire()


def test_lock_does_not_retry_a_login_that_has_never_worked(server, key):
    provider = Stale()
    provider.stale_tokens = 10
    with pytest.raises(MutexError, match="WRONGPASS"):
        lock_with(server, key, provider, Retry(ConstantBackoff(1), PATIENCE)).acquire()


def test_one_hung_fetch_costs_a_lone_holder_no_lock(own_server):
    server = own_server()
    hangs = []
    healed = threading.Event()

    class HangsOnce(redis.CredentialProvider):
        def get_credentials(self):
            if hangs:
                hangs.pop().wait(PATIENCE)
            return LOGIN

    # The lease ends before an attempt to connect does.
    expiry = 4.5
    conn = server.client(credential_provider=HangsOnce())
    with RedisMutex(conn, expiry=expiry, renew=True, transport="native").acquire("key") as guard:
        # The first renewal opens its connection, and its login must be too old for reuse.
        time.sleep(expiry / 3 + REUSE_SECONDS)
        hangs.append(healed)
        server.admin().client_kill_filter(_type="normal")
        is_lost = guard.lost.wait(expiry)
        healed.set()
        assert not is_lost
        assert not hangs
