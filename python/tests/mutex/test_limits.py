"""Keys, labels and owner tokens beyond their limits, and a server's text in errors."""

import asyncio

import pytest

from redismutex import MutexConfigError, MutexError, RedisMutex, aio
from support.waiting import PATIENT

LONGEST_KEY = 512 * 1024
LONGEST_TOKEN = 64 * 1024 * 1024


@pytest.mark.parametrize("call", ["acquire", "try_acquire", "acquire_lock", "holder", "release_by_force"])
@pytest.mark.parametrize("size", [LONGEST_KEY + 1, 20_000_000])
def test_oversized_key_is_refused_and_not_echoed(conn, transport, call, size):
    with pytest.raises(MutexConfigError, match=f"{size} bytes long, more than {LONGEST_KEY}") as raised:
        getattr(RedisMutex(conn, transport=transport), call)("k" * size)
    assert len(str(raised.value)) < 1000


def test_oversized_key_is_refused_in_asyncio(server):
    async def acquire():
        await aio.RedisMutex(f"redis://localhost:{server.port}").acquire("k" * (LONGEST_KEY + 1))

    with pytest.raises(MutexConfigError, match=f"more than {LONGEST_KEY}"):
        asyncio.run(acquire())


def test_longest_key_and_label_work(conn, transport):
    mutex, key = RedisMutex(conn, transport=transport, label="l" * 1024, **PATIENT), "k" * LONGEST_KEY
    with mutex.acquire(key):
        assert mutex.holder(key).label == "l" * 1024


def test_oversized_label_is_refused(conn, transport, key):
    with pytest.raises(MutexConfigError, match="1026 bytes long, more than 1024"):
        RedisMutex(conn, transport=transport, label="ü" * 513).acquire(key)


def test_oversized_owner_token_is_refused_and_not_echoed(conn, transport, key):
    class Wasteful(RedisMutex):
        def generate_unique_id(self):
            return "t" * (LONGEST_TOKEN + 1)

    with pytest.raises(MutexConfigError, match=f"bytes long, more than {LONGEST_TOKEN}") as raised:
        Wasteful(conn, transport=transport).acquire(key)
    assert "ttt" not in str(raised.value).replace(key, "")
    assert not conn.exists(key)


def test_error_of_a_server_is_escaped_and_cut(conn, key):
    class Failing(type(conn)):
        def execute_command(self, *words, **options):
            error = "ERR \x1b[2J" + "x" * 20_000
            return conn.eval("return redis.error_reply(ARGV[1])", 0, error)

    with pytest.raises(MutexError) as raised:
        RedisMutex(Failing(connection_pool=conn.connection_pool), transport="client").acquire(key)
    text = str(raised.value)
    assert r"\u{1b}[2J" in text
    assert text.isprintable()
    assert len(text) < 2200
