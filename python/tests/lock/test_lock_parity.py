"""What programs and packages for redis-py's lock rely on, beyond its arguments and methods."""

import asyncio
import gc
import pickle
import time
import weakref
from functools import partial
from unittest.mock import Mock

import pytest
import redis.asyncio
import redis.asyncio.lock
import redis.lock
import valkey
from redis.exceptions import LockNotOwnedError

from redismutex import Lock, MutexConfigError, MutexPausedError, RedisMutex, aio
from redismutex.guard import Holding
from support.locks import has_lease, leftovers, queued
from support.waiting import PATIENCE, SHORT_LEASE, eventually, eventually_async

HOUR = 3600
# Like the script of celery-redbeat, this one replaces the time whatever `replace_ttl` says.
REPLACE = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('pexpire', KEYS[1], ARGV[2]) or 0"
MARK = "redis.call('set', KEYS[1] .. ':mark', 1) "


def lasts(conn, key, seconds):
    return seconds - 300 < conn.ttl(key) <= seconds + PATIENCE


async def test_pause_raises_and_a_holder_does_not(own_server, key):
    server = own_server()
    lock = Lock(server.client(), key, HOUR, longest_lease=600)
    with lock:
        assert not lock.acquire(blocking=False)
    server.kill()
    server.start()

    def is_paused():
        with pytest.raises(redis.ConnectionError) as caught:
            lock.acquire(blocking=False)
        return isinstance(caught.value, MutexPausedError)

    eventually(is_paused)
    with pytest.raises(MutexPausedError):
        await aio.Lock(server.url, key, HOUR, longest_lease=600).acquire(blocking_timeout=0.1)
    with pytest.raises(MutexConfigError, match="on_pause is"):
        Lock(server.url, key, on_pause="wait")


@pytest.mark.parametrize(("timeout", "token"), [(None, None), (HOUR, None), (HOUR, "worker")])
async def test_do_release_takes_the_token_of_another_object(server, conn, key, timeout, token):
    holder, client = Lock(conn, key, timeout), redis.asyncio.from_url(server.url)
    holder.acquire(token=token)
    Lock(conn, key).do_release(holder.local.token.decode())
    with pytest.raises(LockNotOwnedError):
        Lock(conn, key).do_release(holder.local.token)
    other = aio.Lock(client, key, timeout)
    assert await other.acquire(False, None, token, sleep=0.01)
    await aio.Lock(client, key).do_release(other.local.token)
    assert leftovers(conn, key) == []
    await client.aclose()


async def test_do_release_minds_the_key_and_the_kind_of_a_renewed_lock(server, conn, key):
    holder = aio.Lock(server.url, key)
    await holder.acquire()
    with pytest.raises(LockNotOwnedError):
        Lock(conn, key + "2").do_release(holder.local.token)
    assert await holder.owned()
    Lock(conn, key).do_release(holder.local.token)
    assert not conn.exists(key)


@pytest.mark.parametrize("library", [redis, valkey])
@pytest.mark.parametrize(("password", "kind"), [("wrong", "AuthenticationError"), ("right", "NoPermissionError")])
def test_refusal_is_also_an_error_of_the_client(server, conn, key, transport, library, password, kind):
    conn.execute_command("ACL", "SETUSER", key, "on", ">right", "+@all", "~other")
    client = library.from_url(server.url, username=key, password=password)
    lock = Lock(client, key, HOUR, transport=transport)
    lock.local.token = "00000000-0000-4000-8000-000000000000"
    for call in lock.acquire, lock.locked, lock.owned, lock.reacquire, lock.release:
        with pytest.raises(getattr(library.exceptions, kind)) as caught:
            call()
        assert isinstance(caught.value, MutexConfigError)
        copy = pickle.loads(pickle.dumps(caught.value))
        assert (type(copy), str(copy), copy.key) == (type(caught.value), str(caught.value), caught.value.key)
    conn.execute_command("ACL", "DELUSER", key)


async def test_own_token_works_after_the_class_of_redis_py_is_replaced(server, conn, key, monkeypatch):
    monkeypatch.setattr(redis.lock, "Lock", Lock)
    monkeypatch.setattr(redis.asyncio.lock, "Lock", aio.Lock)
    lock, client = redis.lock.Lock(conn, key, HOUR), redis.asyncio.from_url(server.url)
    assert lock.acquire(token="mine") and lock.extend(1)
    lock.release()
    assert await redis.asyncio.lock.Lock(client, key, HOUR).acquire(token="mine")
    await client.aclose()


@pytest.mark.parametrize("token", [None, "worker"])
def test_assigned_script_extends(conn, key, transport, token):
    lock = Lock(conn, key, HOUR, transport=transport)
    lock.lua_extend = conn.register_script(REPLACE)
    lock.acquire(token=token)
    assert lock.extend(2 * HOUR) and lock.extend(2 * HOUR)
    assert lasts(conn, key, 2 * HOUR)
    # The record of the grant, which has the fence and the label, must not end before the lock.
    assert token or all(conn.ttl(name) > 2 * HOUR - 300 for name in conn.keys(f"redismutex:{{{key}}}*"))
    conn.delete(key)
    with pytest.raises(LockNotOwnedError):
        lock.extend(HOUR)


@pytest.mark.parametrize("action", ["release", "reacquire"])
async def test_scripts_of_a_subclass_run(server, conn, key, action):
    name, client = f"LUA_{action.upper()}_SCRIPT", redis.asyncio.from_url(server.url)
    script = MARK + getattr(Lock, name)

    class Registers(aio.Lock):
        def register_scripts(self):
            super().register_scripts()
            if getattr(type(self), f"lua_{action}") is None:
                setattr(type(self), f"lua_{action}", self.redis.register_script(script))

    for kind in Registers, type("HasText", (aio.Lock,), {name: script}):
        async with kind(client, key, HOUR) as lock:
            await lock.reacquire()
        assert (conn.delete(f"{key}:mark"), conn.exists(key)) == (1, 0)
    await client.aclose()


def test_overridden_steps_run(conn, key, caplog):
    def step(name):
        return lambda self, *args: calls.append(name) or getattr(Lock, name)(self, *args)

    calls, names = [], ["do_acquire", "do_extend", "do_reacquire", "do_release"]
    with type("Traced", (Lock,), {name: step(name) for name in names})(conn, key, HOUR) as lock:
        assert lock.extend(HOUR) and lasts(conn, key, 2 * HOUR)
        assert lock.reacquire() and lasts(conn, key, HOUR)
    assert (calls, conn.exists(key)) == (names, 0)
    assert "no order" in caplog.text
    lock.do_acquire = lambda token: False
    assert not lock.acquire(blocking_timeout=0.01)


def test_hook_that_cannot_work_is_ignored_with_a_warning(conn, key):
    lock = Lock(conn, key, HOUR, limit=2)
    lock.lua_release = conn.register_script(MARK)
    with pytest.warns(UserWarning, match="lua_release is ignored"), lock:
        pass
    assert conn.exists(key, f"{key}:mark") == 0


@pytest.mark.parametrize(("options", "lease"), [({}, 30), ({"expiry": 7}, 7), ({"longest_lease": 20}, 20)])
async def test_lock_without_a_timeout_has_a_lease_of_30_seconds(quiet_server, quiet_conn, key, options, lease):
    first, second = (aio.Lock(quiet_server.url, key, **options) for _ in range(2))
    begin = time.monotonic()
    async with first:
        assert has_lease(quiet_conn, key, lease, begin)
        waiter = asyncio.ensure_future(second.acquire())
        await eventually_async(lambda: queued(quiet_conn, key))
    await waiter
    assert has_lease(quiet_conn, key, lease, begin)
    await second.release()


@pytest.mark.parametrize("token", [None, "worker"])
def test_extension_to_no_time_keeps_the_lease(conn, key, token):
    lock = Lock(conn, key, HOUR)
    lock.acquire(token=token)
    for arguments in (0, True), (0.0004, True), (-1, True), (-2 * HOUR, False):
        assert lock.extend(*arguments) is True
        assert lasts(conn, key, HOUR)
    conn.set(key, "another", ex=HOUR)
    with pytest.raises(LockNotOwnedError):
        lock.extend(0, replace_ttl=True)


@pytest.mark.parametrize("token", [None, "worker"])
def test_reacquire_with_a_timeout_of_0_keeps_the_lock(conn, key, token):
    lock = Lock(conn, key, 0)
    lock.acquire(token=token)
    assert lock.reacquire() is True
    assert lock.owned()
    conn.set(key, "another", ex=HOUR)
    with pytest.raises(LockNotOwnedError):
        lock.reacquire()
    with pytest.raises(LockNotOwnedError):
        lock.release()


@pytest.mark.parametrize("fault", ["outage", "loss"])
async def test_failed_release_does_not_replace_a_cancellation(own_server, key, fault, monkeypatch):
    monkeypatch.setattr("redismutex._calls.RETRY_SECONDS", 0.0)
    server = own_server()

    async def work():
        async with aio.Lock(server.url, key, HOUR):
            server.kill() if fault == "outage" else server.client().delete(key)
            task.cancel()
            await asyncio.sleep(PATIENCE)

    task = asyncio.ensure_future(work())
    await asyncio.wait({task})
    assert task.cancelled()


async def test_failed_release_does_not_replace_a_cancellation_of_finish(server, conn, key, transport):
    client = redis.asyncio.from_url(server.url)
    turn = await aio.RedisMutex(client, transport=transport).once(key, HOUR)
    conn.delete(key)
    conn.client_pause(100)
    task = asyncio.ensure_future(turn.finish())
    await asyncio.sleep(0)
    assert task.cancel()
    await asyncio.wait({task})
    assert task.cancelled()
    await client.aclose()


def test_failed_release_does_not_replace_an_interrupt_of_finish(conn, key, monkeypatch):
    turn = RedisMutex(conn, transport="client").once(key, HOUR)
    conn.delete(key)
    monkeypatch.setattr(turn._guard_inner.grant, "note_end", Mock(side_effect=KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt):
        turn.finish()


def test_failed_release_does_not_replace_an_interrupt(conn, key):
    with pytest.raises(KeyboardInterrupt), Lock(conn, key, HOUR):
        conn.delete(key)
        raise KeyboardInterrupt


@pytest.mark.timed
@pytest.mark.parametrize("is_async", [False, True])
async def test_deleted_lock_without_a_timeout_lets_go_of_its_guard(server, conn, key, transport, is_async):
    client = redis.asyncio.from_url(server.url)
    kind = partial(aio.Lock, client) if is_async else partial(Lock, conn)
    acquired = kind(key, expiry=SHORT_LEASE, transport=transport).acquire()
    assert await acquired if is_async else acquired
    (guard,) = (weakref.ref(it) for it in gc.get_objects() if issubclass(type(it), Holding) and it.key == key)
    conn.delete(key)
    await eventually_async(lambda: guard() is None)
    await client.aclose()
