"""An application that catches each of our errors, which `dropped_modules.py` loads."""

import asyncio
import pickle
import pytest
import redis
import redis.asyncio
import redismutex
from redismutex import BlockTimeExceedError, Lock, LockLost, MutexConfigError, MutexLockError, RedisMutex
from redismutex import MutexUnavailableError, with_redismutex

from __main__ import LONG_LEASE, NO_SOCKET


def check(url, key, transport):
    conn = redis.from_url(url)
    mutex = RedisMutex(conn, transport=transport, prefix="app:", expiry=LONG_LEASE)
    skips = with_redismutex(conn, key, prefix="app:", transport=transport, on_busy="skip", block_time=0.01)

    async def ran():
        return "ran"

    async def in_asyncio():
        async with redis.asyncio.from_url(url) as client:
            awaited = redismutex.aio.RedisMutex(client, transport=transport, prefix="app:")
            assert await awaited.locked(guard.key)
            with pytest.raises(BlockTimeExceedError):
                await awaited.acquire(key, block_time=0.01)
            assert await with_redismutex(client, key, prefix="app:", on_busy="skip", block_time=0.01)(ran)() is None

    guard = mutex.acquire(key)
    with pytest.raises(MutexLockError):
        mutex.acquire(key, blocking=False)
    with pytest.raises(BlockTimeExceedError) as busy:
        mutex.acquire(key, block_time=0.01)
    assert skips(lambda: "ran")() is None
    assert not Lock(conn, "app:" + key, LONG_LEASE).acquire(blocking_timeout=0.01)
    # `redis.from_url` would import a dropped redis-py again.
    own = redis.Redis.from_url(url)
    with pytest.raises(redis.exceptions.LockError), Lock(own, "app:" + key, LONG_LEASE, blocking_timeout=0.01):
        pass
    yield "blocking calls"
    assert type(pickle.loads(pickle.dumps(busy.value))) is BlockTimeExceedError
    asyncio.run(in_asyncio())
    mutex.release_by_force(key)
    with pytest.raises(LockLost):
        guard.release()
    with pytest.raises(MutexConfigError):
        mutex.once(key, cron="never")
    with pytest.raises(redis.ConnectionError) as down:
        RedisMutex("redis+unix://" + NO_SOCKET, block_time=0).acquire(key)
    assert isinstance(down.value, MutexUnavailableError)
    # These two only read the client's settings.
    RedisMutex(redis.from_url(url.replace("redis:", "rediss:").partition("?")[0], ssl_cert_reqs=None))
    RedisMutex(redis.from_url(url, password="secret", encoding="latin-1"))
    yield "the rest"
