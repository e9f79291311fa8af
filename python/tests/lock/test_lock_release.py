"""The release of a `Lock` on another event loop, and during an outage."""

import asyncio
import time
import uuid

import pytest
import redis.asyncio
from redis.exceptions import LockNotOwnedError

from redismutex import Lock, aio
from support.waiting import PATIENCE, done, end_other_tasks, eventually_async

HOUR = 3600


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


@pytest.mark.parametrize(("kind", "library"), [(Lock, redis), (aio.Lock, redis.asyncio)])
async def test_release_that_meets_a_restart_is_retried(own_server, transport, kind, library, monkeypatch):
    monkeypatch.setattr("redismutex._calls.RETRY_SECONDS", 0.0)
    server = own_server(patient=True)
    conn, client = server.client(), library.from_url(server.url)
    settings = {"user's": {}, "assigned": {}, "script": {}, "ended": {}, "extended": {}, "plain": {}}
    settings |= {"min_hold": {"min_hold": 600}, "renewed": {"timeout": None, "expiry": HOUR}}
    locks = {
        name: kind(client, name, **{"timeout": HOUR, **more}, transport=transport)
        for name, more in settings.items()
    }
    locks["script"].LUA_RELEASE_SCRIPT = "return redis.call('del', KEYS[1])"
    locks["ended"].timeout = locks["extended"].timeout = 8
    for name, lock in locks.items():
        assert await done(lock.acquire(token=str(uuid.uuid4()) if name == "user's" else None))
        if name == "ended":
            # The key outlives the lease that the object knows, so that a late retry would show.
            assert conn.expire(name, HOUR)
        elif name == "extended":
            await done(lock.extend(HOUR))
    locks["assigned"].local.token = str(uuid.uuid4())
    conn.set("assigned", locks["assigned"].local.token)
    conn.save()
    server.kill()
    for name, lock in locks.items():
        with pytest.raises(redis.ConnectionError):
            await done(lock.release())
        if name == "ended":
            # A guard retries for one lease from the failure, and its last try may take 3 s.
            ended = time.monotonic() + 8 + 3
    # The background may free the lock at any moment, so its holder must not go on.
    assert not await done(locks["plain"].owned())
    with pytest.raises(LockNotOwnedError):
        await done(locks["plain"].reacquire())
    await asyncio.sleep(ended + 2 - time.monotonic())
    server.start()

    await eventually_async(lambda: not conn.exists("plain", "extended", "renewed") and conn.ttl("min_hold") <= 600)
    assert conn.ttl("min_hold") > 600 - 2 * PATIENCE
    await asyncio.sleep(0.6)
    assert conn.exists("user's", "assigned", "script", "ended") == 4
    for name in "plain", "renewed":
        conn.set(name, "next")
        await done(locks[name].release())
        assert (locks[name].local.token, conn.get(name)) == (None, b"next")
    await end_other_tasks()
    await done(client.connection_pool.disconnect())
