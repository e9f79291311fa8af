"""Each call that takes a key, with the `key` of a guard or an error, which has the prefix already."""

from __future__ import annotations

import itertools
import json

import pytest
import redis
import redis.asyncio

from redismutex import LockLost, MutexLockError, MutexUnavailableError, RedisMutex, aio
from support.waiting import LONG_LEASE, PATIENT, done


@pytest.fixture(params=[redis, redis.asyncio], ids=["blocking", "asyncio"])
async def shop(request, server, transport):
    client = request.param.Redis(port=server.port, db=1)
    kind = RedisMutex if request.param is redis else aio.RedisMutex
    yield kind(client, prefix="app:", transport=transport, **PATIENT)
    await done(client.connection_pool.disconnect())


async def leaked(mutex, key):
    guard = await done(mutex.try_acquire(key))
    name, token = guard.key, guard.value
    guard.leak()
    return name, token


async def busy_key(mutex, key):
    with pytest.raises(MutexLockError) as busy:
        await done(mutex.acquire(key, blocking=False))
    return busy.value.key


async def lost_key(mutex, key):
    with pytest.raises(LockLost) as lost:
        await done(mutex.release_by_token(key, "another token"))
    return lost.value.key


async def extends(mutex, key, token, conn, name):
    await done(mutex.extend_by_token(key, token, 4 * LONG_LEASE))
    return conn.ttl(name) > LONG_LEASE


async def releases(mutex, key, token, conn, name):
    await done(mutex.release_by_token(key, token))
    return not conn.exists(name)


async def adopts(mutex, key, token, conn, name):
    await done((await done(mutex.adopt(key, token))).release())
    return not conn.exists(name)


async def finds(mutex, key, token, conn, name):
    holders = [await done(call(key)) for call in (mutex.locked, mutex.holder, mutex.next_holder)]
    return all(holders)


async def forces(mutex, key, token, conn, name):
    return await done(mutex.release_by_force(key)) and not conn.exists(name)


async def test_calls_about_a_held_lock_take_its_full_key(shop, conn, key):
    names = (key, key.encode(), f"app:{key}")
    sources = ("name", "guard", "busy", "lost", "JSON")
    calls = (extends, releases, adopts, finds, forces)
    for name, source, call in itertools.product(names, sources, calls):
        if source == "JSON" and (call in (finds, forces) or isinstance(name, bytes)):
            # Without a token, nothing tells this text from a name that begins with the prefix.
            continue
        full, token = await leaked(shop, name)
        given = {"name": name, "guard": full}.get(source)
        if source == "JSON":
            given = json.loads(json.dumps(full))
        elif given is None:
            given = await (busy_key if source == "busy" else lost_key)(shop, name)
        assert await call(shop, given, token, conn, full), (name, source, call.__name__)
        conn.delete(full)


async def test_acquisition_always_adds_the_prefix(shop, conn, key):
    """Processes of every release must lock the same key."""
    full, _ = await leaked(shop, key)
    for call in (extends, releases, adopts):
        doubled, token = await leaked(shop, full)
        assert doubled == f"app:app:{key}"
        assert await call(shop, full, token, conn, doubled)
        assert 0 < conn.ttl(full) <= LONG_LEASE
        conn.delete(doubled)


async def test_chosen_token_never_reaches_another_of_its_locks(shop, conn, key):
    shop.generate_unique_id = lambda: "mine"
    full, token = await leaked(shop, key)
    with pytest.raises(LockLost):
        await done(shop.release_by_token(f"app:{key}", token))
    assert await releases(shop, full, token, conn, full)


async def test_invalidate_takes_a_full_key(shop, key):
    full, token = await leaked(shop, key)
    await done(shop.release_by_token(key, token))
    results = (b"%d" % number for number in itertools.count())

    async def compute():
        return next(results)

    function = compute if isinstance(shop, aio.RedisMutex) else lambda: next(results)
    for name in (key, full):
        first = await done(shop.get_or_compute(name, function, LONG_LEASE))
        await done(shop.invalidate(full))
        assert await done(shop.get_or_compute(name, function, LONG_LEASE)) != first


@pytest.mark.parametrize("call", ["holder", "release_by_force", "invalidate"])
def test_key_of_any_error_is_taken_as_it_is(server, own_server, key, call):
    down = own_server()
    down.kill()
    with pytest.raises(MutexUnavailableError) as failure:
        getattr(RedisMutex(down.url, prefix="app:", block_time=0), call)(key)
    mutex = RedisMutex(server.url, prefix="app:", **PATIENT)
    with mutex.acquire(key):
        assert mutex.locked(failure.value.key)
