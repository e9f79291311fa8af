"""With `renew=True`, a block holds a short lease that is renewed until the lock's `timeout`."""

import asyncio
import contextlib
import pickle
import time

import pytest
import redis.asyncio
from redis.exceptions import LockNotOwnedError

from redismutex import Lock, MutexConfigError, aio
from support.host import unix_only
from support.locks import has_lease, queued, requests
from support.processes import run_script
from support.waiting import LONG_LEASE, PATIENCE, done, eventually_async

HOUR = 3600
LEASE = 1.5
both = pytest.mark.parametrize("kind", [Lock, aio.Lock], ids=["threads", "asyncio"])


@contextlib.asynccontextmanager
async def block(lock):
    if isinstance(lock, Lock):
        with lock:
            yield lock
    else:
        async with lock:
            yield lock


async def end_of(conn, key):
    """When the key was last seen, and when it was gone. Its lease is short all the while."""
    seen = asked = time.monotonic()
    # At 0, the key exists for the rest of that millisecond.
    while (left := conn.pttl(key)) >= 0:
        assert left <= LEASE * 1000 + 1
        await asyncio.sleep(0.02)
        seen, asked = asked, time.monotonic()
    return seen, time.monotonic()


@both
@pytest.mark.parametrize(("settings", "lease"), [({}, 30), ({"expiry": 50}, 50), ({"longest_lease": 15}, 15)])
async def test_lease_is_that_of_a_lock_without_a_timeout(quiet_server, quiet_conn, kind, settings, lease):
    begin = time.monotonic()
    async with block(kind(quiet_server.url, "key", HOUR, renew=True, **settings)) as lock:
        assert has_lease(quiet_conn, "key", lease, begin)
        for extended in (lambda: lock.extend(HOUR), lambda: lock.extend(HOUR, True), lock.reacquire):
            assert await done(extended()) and has_lease(quiet_conn, "key", lease, begin)
    assert not quiet_conn.exists("key")


@pytest.mark.timed
@both
@pytest.mark.parametrize(
    ("change", "settings", "end"),
    [
        (lambda _: True, {}, 4),
        (lambda _: True, {"limit": 2}, 4),
        (lambda lock: lock.extend(2), {}, 6),
        (lambda lock: lock.extend(-1), {}, 3),
        (lambda lock: lock.extend(5, replace_ttl=True), {}, 7),
        (lambda lock: lock.extend(0.5, replace_ttl=True), {}, 2.5),
        (lambda lock: lock.reacquire(), {}, 6),
        (lambda lock: lock.extend(HOUR), {"max_hold": 5}, 5),
    ],
)
async def test_living_holder_loses_the_lock_where_redis_py_would(server, conn, key, kind, change, settings, end):
    begin = time.monotonic()
    with pytest.raises(LockNotOwnedError):
        async with block(kind(server.url, key, 4, renew=True, expiry=LEASE, **settings)) as lock:
            await asyncio.sleep(2)
            assert await done(change(lock))
            # The end counts from the grant or from the change, and either may have been late.
            delay = time.monotonic() - begin - 2
            seen, gone = await end_of(conn, key)
            assert gone - begin > end - 0.1 and seen - begin < end + delay + 0.6


@pytest.mark.timed
@both
async def test_extension_after_the_last_renewal_starts_the_renewals_again(quiet_server, quiet_conn, kind):
    async with block(kind(quiet_server.url, "key", 4, renew=True, expiry=3)) as lock:
        await asyncio.sleep(2.5)
        before = requests(quiet_conn)
        await asyncio.sleep(0.5)
        assert requests(quiet_conn) == before
        await done(lock.extend(1, replace_ttl=True))
        await done(lock.extend(HOUR))
        await asyncio.sleep(4)
        assert 1000 < quiet_conn.pttl("key") <= 3000


@pytest.mark.timed
async def test_lease_is_renewed_while_the_event_loop_is_blocked(server, key):
    async with aio.Lock(server.url, key, HOUR, renew=True, expiry=LEASE) as lock:
        time.sleep(2 * LEASE)  # noqa: ASYNC251
        assert await lock.owned()


@both
async def test_other_locks_keep_their_whole_timeout(server, conn, key, kind):
    client = (redis if kind is Lock else redis.asyncio).from_url(server.url)

    class OwnToken(kind):
        def acquire(self):
            return super().acquire(token="mine")

    class Hooked(kind):
        def do_release(self, token):
            return super().do_release(token)

    scripted = kind(client, key, HOUR, renew=True)
    scripted.LUA_EXTEND_SCRIPT = "return 1"
    others = [one(client, key, HOUR, renew=True) for one in (OwnToken, Hooked)]
    others += [scripted, kind(client, key, HOUR), kind(client, key, HOUR, renew=True, transport="client")]
    others += [kind(client, key, HOUR, renew=True, expiry=2 * HOUR)]
    begin = time.monotonic()
    for lock in others:
        async with block(lock):
            assert has_lease(conn, key, HOUR, begin)
    bare = kind(client, key, HOUR, renew=True)
    async with block(bare):
        await done(bare.release())
        assert await done(bare.acquire()) and has_lease(conn, key, HOUR, begin)
    with pytest.raises(MutexConfigError, match="max_hold"):
        async with block(kind(client, key, HOUR, renew=True, max_hold=LONG_LEASE)):
            pass
    await done(client.connection_pool.disconnect())


async def test_tasks_that_share_an_object_each_get_their_kind_of_lease(server, conn, key):
    lock = aio.Lock(server.url, key, HOUR, renew=True)
    begin = time.monotonic()
    async with lock:
        entering = asyncio.ensure_future(lock.__aenter__())
        await eventually_async(lambda: queued(conn, key) == 1)
        bare = asyncio.ensure_future(lock.acquire())
        await eventually_async(lambda: queued(conn, key) == 2)
    await entering
    assert has_lease(conn, key, 30, begin)
    await lock.__aexit__()
    assert await bare and has_lease(conn, key, HOUR, begin)
    await lock.release()


@both
async def test_renewed_block_is_restored_with_its_short_lease(quiet_server, quiet_conn, kind):
    async with block(kind(quiet_server.url, "key", HOUR, renew=True, expiry=LONG_LEASE - 1)):
        quiet_server.kill()
        quiet_server.start()
        await eventually_async(lambda: quiet_conn.exists("key"))
        assert quiet_conn.ttl("key") <= LONG_LEASE


@pytest.mark.timed
@both
async def test_stall_ends_the_lease_with_a_warning_and_an_error_at_the_end(quiet_server, kind, caplog):
    with pytest.raises(LockNotOwnedError):
        async with block(kind(quiet_server.url, "key", HOUR, renew=True, expiry=LEASE)):
            quiet_server.signal("SIGSTOP")
            await eventually_async(lambda: "no longer renewed" in caplog.text)
            await asyncio.sleep(0.2)
            quiet_server.signal("SIGCONT")
            await asyncio.sleep(LEASE + 0.5)


@pytest.mark.timed
def test_extension_after_the_renewals_have_ended_gives_the_whole_time(quiet_server, quiet_conn, caplog):
    with Lock(quiet_server.url, "key", HOUR, renew=True, expiry=PATIENCE, longest_lease=1) as lock:
        quiet_server.signal("SIGSTOP")
        time.sleep(1.5)
        quiet_server.signal("SIGCONT")
        assert lock.extend(100) and HOUR < quiet_conn.ttl("key") <= HOUR + 100


@unix_only
def test_forked_child_extends_from_the_timeout_and_not_from_the_lease(server, key):
    script = """
import os, sys, redis, redismutex
conn = redis.from_url(sys.argv[1])
with redismutex.Lock(conn, sys.argv[2], 3600, renew=True) as lock:
    if os.fork() == 0:
        lock.extend(100)
        os._exit(0)
    os.wait()
    print(conn.ttl(lock.name) > 3600)
"""
    assert run_script(script, server.url, key).stdout == "True\n"


def test_pickle_keeps_the_option(server, conn, key):
    with pickle.loads(pickle.dumps(Lock(server.url, key, HOUR, thread_local=False, renew=True))):
        assert conn.ttl(key) <= 30
