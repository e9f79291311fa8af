"""What programs written for 1.0.0 rely on."""

from __future__ import annotations

import asyncio
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from pathlib import PurePosixPath

import pytest
import redis

from redismutex import HeldMutex, MutexLockError, MutexUnlockError, RedisMutex, aio, with_redismutex
from support.host import ROOT
from support.locks import leftovers
from support.waiting import PATIENT, eventually


@pytest.fixture
def threads():
    """Two functions, each of which runs calls in a thread of its own."""
    with ThreadPoolExecutor(1) as one, ThreadPoolExecutor(1) as two:
        yield [lambda *call, pool=pool: pool.submit(*call).result() for pool in (one, two)]


def test_only_lock_is_released_from_another_thread(mutex, conn, key, threads):
    for acquirer, releaser in (threads, reversed(threads), threads):
        acquirer(mutex.acquire_lock, key)
        assert conn.exists(key)
        releaser(mutex.release_lock)
        assert leftovers(conn, key) == []


async def test_only_lock_is_released_after_to_thread(mutex, conn, key):
    await asyncio.to_thread(mutex.acquire_lock, key)
    mutex.release_lock()
    mutex.acquire_lock(key)
    await asyncio.to_thread(mutex.release_lock)
    assert leftovers(conn, key) == []


def test_other_thread_does_not_choose_between_two_locks(mutex, conn, key, threads):
    threads[0](mutex.acquire_lock, key)
    threads[1](mutex.acquire_lock, key + "2")
    with pytest.raises(MutexUnlockError):
        mutex.release_lock()
    assert conn.exists(key, key + "2") == 2


def test_release_after_a_failed_acquisition_spares_the_other_thread(mutex, conn, key, threads):
    threads[0](mutex.acquire_lock, key)
    with pytest.raises(MutexLockError):
        mutex.acquire_lock(key, blocking=False)
    with pytest.raises(MutexUnlockError):
        mutex.release_lock()
    threads[0](mutex.release_lock)


def test_second_release_spares_the_next_holder(mutex, conn, key, threads):
    mutex.acquire_lock(key)
    waiter = threading.Thread(target=threads[0], args=(mutex.acquire_lock, key))
    waiter.start()
    eventually(lambda: conn.exists(f"redismutex:{{{key}}}:queue"))
    mutex.release_lock()
    waiter.join()
    with pytest.raises(MutexUnlockError):
        mutex.release_lock()
    threads[0](mutex.release_lock)


@pytest.mark.parametrize("where", ["class", "client", "subclass"])
def test_function_in_the_place_of_set_decides(conn, key, monkeypatch, where):
    calls = []

    def refuse(self, name, value, nx=False, ex=None):
        calls.append((name, nx, ex))

    if where == "class":
        monkeypatch.setattr(redis.Redis, "set", refuse)
    elif where == "client":
        conn.set = refuse.__get__(conn)
    else:
        conn = type("Fake", (redis.Redis,), {"set": refuse})(connection_pool=conn.connection_pool)
    with pytest.raises(MutexLockError):
        RedisMutex(conn, blocking=False).acquire_lock(key)
    assert (key, True, 7) in calls
    assert not conn.exists(key)


def test_function_that_passes_set_on_sees_the_lock(conn, key, monkeypatch):
    names, original = [], redis.Redis.set

    def spy(self, name, *args, **options):
        names.append(name)
        return original(self, name, *args, **options)

    monkeypatch.setattr(redis.Redis, "set", spy)
    with RedisMutex(conn, **PATIENT).acquire_lock(key) as held:
        held.extend(600)
        assert conn.pttl(key) > 500_000
    assert names == [key]
    assert not conn.exists(key)


def test_functions_in_the_place_of_set_get_and_delete_are_the_store(conn, key, monkeypatch):
    store = {}

    def put(self, name, value, nx, ex):
        return store.setdefault(name, value.encode()) == value.encode()

    monkeypatch.setattr(redis.Redis, "set", put)
    monkeypatch.setattr(redis.Redis, "get", lambda self, name: store.get(name))
    monkeypatch.setattr(redis.Redis, "delete", lambda self, name: store.pop(name))
    with RedisMutex(conn, **PATIENT).acquire_lock(key) as held:
        assert store == {key: held.value.encode()}
        assert RedisMutex(conn).try_acquire(key) is None
    assert store == {}


@pytest.mark.parametrize("key", [uuid.uuid4(), 7.5, Decimal("7.50"), PurePosixPath("/a/b"), ("user", 7)])
async def test_object_is_locked_by_its_str(mutex, server, conn, key):
    with mutex.acquire_lock(key):
        assert (mutex.key, conn.get(str(key))) == (key, mutex.value.encode())
    assert with_redismutex(conn, key, prefix="p:", **PATIENT)(lambda: conn.exists(f"p:{key}"))() == 1
    async with aio.RedisMutex(server.url, **PATIENT).acquire(key):
        assert conn.exists(str(key))


@pytest.mark.parametrize("key", [object(), (1, object()), {"a", "b"}], ids=["object", "tuple", "set"])
def test_key_that_differs_between_processes_is_refused(conn, key):
    with pytest.raises(TypeError, match="same in every process"):
        RedisMutex(conn).acquire_lock(key)


def test_expiry_below_the_default_block_time_is_accepted_and_documented(conn):
    assert RedisMutex(conn, expiry=4).expiry == 4
    assert "`RedisMutex(conn, expiry=4)`" in (ROOT / "docs/switching/version-1.md").read_text()


async def test_acquire_lock_returns_an_instance_of_the_mutex_class(server, conn, key):
    class Mine(RedisMutex):
        pass

    with Mine(conn).acquire_lock(key) as held:
        assert all(isinstance(held, kind) for kind in (Mine, RedisMutex, HeldMutex))
    async with aio.RedisMutex(server.url, **PATIENT).acquire_lock(key) as held:
        assert all(isinstance(held, kind) for kind in (aio.RedisMutex, aio.HeldMutex))
