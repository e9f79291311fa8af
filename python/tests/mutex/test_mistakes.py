"""Common mistakes, such as a misspelt setting or a doubled prefix, get the intended result or a
clear message."""

from __future__ import annotations

import pytest
import trio

from redismutex import LockLost, RedisMutex, aio, with_redismutex
from support.host import ROOT, unix_only
from support.locks import leftovers, queued
from support.waiting import PATIENT


@pytest.mark.parametrize("kind", [RedisMutex, aio.RedisMutex])
@pytest.mark.parametrize(
    ("name", "remedy"),
    [
        ("expirry", "'expiry'"),
        ("blocktime", "'block_time'"),
        ("lable", "'label'"),
        ("longest_lease", "constructor"),
    ],
)
def test_ignored_setting_warns_where_it_is_written(server, kind, name, remedy):
    with pytest.warns(UserWarning, match=remedy) as caught:
        setattr(kind(server.url), name, 3)
    assert caught.pop(UserWarning).filename == __file__


def test_ignored_setting_warns_on_a_held_mutex(mutex, key):
    with mutex.acquire_lock(key) as held, pytest.warns(UserWarning, match="'expiry'") as caught:
        held.expirry = 3
    assert caught.pop(UserWarning).filename == __file__


def test_own_attributes_do_not_warn(conn):
    class Mine(RedisMutex):
        def __init__(self, conn):
            super().__init__(conn)
            self.lock_time = 1

    mutex = Mine(conn)
    mutex.lock_time = mutex.name = mutex.labels = mutex.expiry_ms = mutex.renewed = 2
    assert (mutex.lock_time, mutex.name) == (2, 2)


@pytest.mark.parametrize("start", ["", "app:"])
def test_adopt_takes_the_key_with_or_without_the_prefix(conn, key, transport, start):
    mutex, key = RedisMutex(conn, prefix="app:", transport=transport, **PATIENT), start + key
    for given in (f"app:{key}", f"app:{key}".encode(), key):
        guard = mutex.acquire(key)
        guard.leak()
        with mutex.adopt(given, guard.value) as adopted:
            assert conn.get(guard.key) == adopted.value.encode()
        with pytest.raises(LockLost):
            mutex.adopt(given, guard.value)
    assert leftovers(conn, f"app:{key}") == []


async def test_asyncio_adopt_takes_the_key_of_the_guard(server, key):
    mutex = aio.RedisMutex(server.url, prefix="app:", **PATIENT)
    guard = await mutex.acquire(key)
    guard.leak()
    async with mutex.adopt(guard.key, guard.value) as adopted:
        assert adopted.key == guard.key
        assert await mutex.locked(adopted.key)


def test_key_of_a_guard_is_not_prefixed_twice(conn, key):
    mutex = RedisMutex(conn, prefix="app:", **PATIENT)
    guard = mutex.acquire(key)
    assert mutex.locked(guard.key) and mutex.locked(key)
    assert not mutex.locked(f"app:{key}")
    assert mutex.release_by_force(guard.key)
    guard.leak()


@unix_only
def test_trio_is_told_what_is_supported(server, key):
    mutex = aio.RedisMutex(server.url, **PATIENT)

    @with_redismutex(server.url, key, **PATIENT)
    async def decorated():
        pytest.fail("it ran without the lock")

    async def main():
        for call in (mutex.acquire, mutex.acquire_lock, mutex.try_acquire, mutex.holder, lambda _: decorated()):
            with pytest.raises(RuntimeError, match=r"asyncio.*trio"):
                await call(key)
        guard = await trio.to_thread.run_sync(RedisMutex(server.url, **PATIENT).acquire, key)
        await trio.to_thread.run_sync(guard.release)

    trio.run(main)


@unix_only
def test_recipe_for_trio_leaves_threads_for_the_holder(server, conn, key):
    with pytest.raises(RuntimeError) as refusal:
        trio.run(aio.RedisMutex(server.url).holder, key)
    recipe = str(refusal.value).split("`")[1]
    assert f"`{recipe}`" in (ROOT / "docs/reference/python-environments.md").read_text()
    names = {"trio": trio, "mutex": RedisMutex(server.url, **PATIENT), "key": key}
    exec(f"async def hold(work):\n    {recipe}\n        await work()", names)
    free = []

    async def main():
        threads = trio.to_thread.current_default_thread_limiter()
        threads.total_tokens = 2
        async with trio.open_nursery() as nursery:

            async def work():
                for _ in range(threads.total_tokens):
                    nursery.start_soon(names["hold"], trio.lowlevel.checkpoint)
                while queued(conn, key) < threads.total_tokens:
                    await trio.sleep(0.01)
                free.append(threads.available_tokens)

            await names["hold"](work)

    trio.run(main)
    assert free == [2]
