"""Programs that import the package inside `mock.patch.dict(sys.modules)`, which then drops it."""

from __future__ import annotations

import pytest

from support.processes import run_script
from support.waiting import LIMITS

APPLICATION = """
import asyncio, pickle, pytest, redis, redis.asyncio, redismutex
from redismutex import BlockTimeExceedError, Lock, LockLost, MutexConfigError, MutexLockError, RedisMutex
from redismutex import MutexUnavailableError, with_redismutex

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
"""

PROGRAM = (
    LIMITS
    + """
import gc, importlib, sys
from unittest import mock
url, key, transport, history, NO_SOCKET, source = sys.argv[1:]

def load():
    names = {"LONG_LEASE": LONG_LEASE, "NO_SOCKET": NO_SOCKET}
    exec(source, names)
    return names["check"]

import pytest
if history != "dropped with its client":
    import redis, redis.asyncio
with mock.patch.dict(sys.modules):
    checks = [load()]
    if history == "used, then dropped":
        list(checks[0](url, key, transport))
assert "redismutex" not in sys.modules
gc.collect()
if history == "imported again":
    checks.append(load())
if history == "dropped twice":
    with mock.patch.dict(sys.modules):
        checks.append(load())
if history == "errors reloaded":
    checks.append(load())
    importlib.reload(sys.modules["redismutex.errors"])
for check in checks:
    was_imported = "redismutex" in sys.modules
    steps = check(url, key, transport)
    next(steps)
    assert ("redismutex" in sys.modules) == was_imported, "an error has imported the package again"
    next(steps)
print("done")
"""
)
HISTORIES = [
    "dropped",
    "dropped with its client",
    "used, then dropped",
    "imported again",
    "dropped twice",
    "errors reloaded",
]


@pytest.mark.parametrize("history", HISTORIES)
def test_errors_are_caught_as_after_a_plain_import(server, key, transport, history, tmp_path):
    ran = run_script(PROGRAM, server.url, key, transport, history, str(tmp_path / "none"), APPLICATION)
    assert ran.stdout == "done\n", ran.stderr


OTHER_CLASSES = {
    # RPyC makes this class for an error that it has received from another process.
    "poses as theirs": 'type("ConnectionError", (redis.ConnectionError,), {"__module__": "redis.exceptions"})',
    "has no module": """eval("type('Generated', (Exception,), {})", {})""",
}


@pytest.mark.parametrize("other", OTHER_CLASSES)
def test_search_for_the_errors_of_clients_skips_other_classes(tmp_path, other):
    program = f"""
import sys, redis, redismutex
other = {OTHER_CLASSES[other]}
try:
    redismutex.RedisMutex("redis+unix://" + sys.argv[1], block_time=0).acquire("key")
except redis.ConnectionError as error:
    print(isinstance(error, redismutex.MutexUnavailableError), isinstance(error, other))
"""
    ended = run_script(program, str(tmp_path / "none"))
    assert ended.stdout == "True False\n", ended.stderr
