"""Keys that would lock something other than what their program means."""

import pytest

from redismutex import Lock, RedisMutex, aio, with_redismutex
from support.waiting import LONG_LEASE, PATIENT

WAYS = {
    "acquire": lambda conn, key: RedisMutex(conn).acquire(key),
    "acquire_lock": lambda conn, key: RedisMutex(conn, prefix="app:").acquire_lock(key),
    "acquire_all": lambda conn, key: RedisMutex(conn).acquire_all([key]),
    "once": lambda conn, key: RedisMutex(conn).once(key, 3600),
    "get_or_compute": lambda conn, key: RedisMutex(conn).get_or_compute(key, bytes),
    "decorator": lambda conn, key: with_redismutex(conn, lambda: key)(lambda: None)(),
}
MISTAKES = [
    pytest.param(["a", "b"], r"use acquire_all\(keys\).*pass str\(key\)", id="list"),
    pytest.param(f"order:{object()}", "memory address.*id in the database", id="text"),
    pytest.param(f"order:{(lambda: 0)}:lock".encode(), "memory address", id="bytes"),
]


@pytest.mark.parametrize(("mistake", "remedy"), MISTAKES)
@pytest.mark.parametrize("way", WAYS)
def test_key_is_refused(conn, way, mistake, remedy):
    with pytest.raises(TypeError, match=remedy):
        WAYS[way](conn, mistake)


@pytest.mark.parametrize(("mistake", "remedy"), MISTAKES)
async def test_key_is_refused_in_asyncio(server, mistake, remedy):
    with pytest.raises(TypeError, match=remedy):
        await aio.RedisMutex(server.url).try_acquire(mistake)


def test_compound_key_and_address_in_data_are_accepted(conn, key, caplog):
    mutex = RedisMutex(conn, **PATIENT)
    with mutex.acquire((key, 7)), mutex.acquire(f"{key}:segfault at 0x00401000"):
        assert "memory address" not in caplog.text


def test_lock_of_redis_py_may_have_an_address_and_can_be_inspected(conn):
    name = f"alert:{object()}"
    with Lock(conn, name, LONG_LEASE):
        assert RedisMutex(conn).locked(name)
