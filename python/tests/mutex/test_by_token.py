"""`extend_by_token` and `release_by_token`, for programs that keep no guard."""

import pytest
import redis
import redis.asyncio

from redismutex import LockLost, MutexUnavailableError, RedisMutex, aio
from support.waiting import LONG_LEASE, PATIENT, done


@pytest.mark.parametrize("library", [redis, redis.asyncio])
async def test_only_the_owner_token_extends_and_releases(server, conn, key, transport, library):
    client = library.Redis(port=server.port, db=1)
    mutex = (RedisMutex if library is redis else aio.RedisMutex)(
        client, prefix="app:", transport=transport, **PATIENT
    )
    guard = await done(mutex.try_acquire(key))
    token = guard.value
    guard.leak()
    for expiry in 4 * LONG_LEASE, 2 * LONG_LEASE:
        await done(mutex.extend_by_token(key, token, expiry))
        assert expiry - LONG_LEASE < conn.ttl(f"app:{key}") <= expiry
    for refusal, call in [
        (LockLost, lambda: mutex.extend_by_token(key, token[1:], 5)),
        (LockLost, lambda: mutex.release_by_token(key, token[1:])),
        (ValueError, lambda: mutex.extend_by_token(key, token, 0)),
        (TypeError, lambda: mutex.extend_by_token(key, token, None)),
        (TypeError, lambda: mutex.release_by_token(key, token.encode())),
    ]:
        with pytest.raises(refusal):
            await done(call())
    assert conn.get(f"app:{key}") == token.encode()
    await done(mutex.release_by_token(key, token))
    with pytest.raises(LockLost):
        await done(mutex.extend_by_token(key, token, 5))
    assert not conn.exists(f"app:{key}")
    await done(client.connection_pool.disconnect())


@pytest.mark.timed
def test_calls_that_fail_leave_nothing_to_the_background(own_server, transport):
    server = own_server("--appendonly", "yes")
    mutex = RedisMutex(redis.from_url(server.url), transport=transport, expiry=LONG_LEASE)
    guard = mutex.acquire("key")
    token = guard.value
    guard.leak()
    admin = server.client()
    admin.config_set("min-replicas-to-write", 1)
    for call in (
        lambda: mutex.extend_by_token("key", token, LONG_LEASE),
        lambda: mutex.release_by_token("key", token),
    ):
        with pytest.raises(MutexUnavailableError):
            call()
    admin.config_set("min-replicas-to-write", 0)
    # A retry in the background would come within a second, and so end this wait.
    assert admin.blpop("nothing", 1.5) is None and admin.get("key") == token.encode()
