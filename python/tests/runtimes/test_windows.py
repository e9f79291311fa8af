"""What differs on Windows. `cargo xtask slow windows` runs these tests under Wine."""

from __future__ import annotations

import asyncio
import importlib
import pkgutil
import sys

import pytest
import redis.asyncio

import redismutex
from redismutex import MutexConfigError, RedisMutex, aio
from support.dropped_guards import assert_only_a_drop_is_logged
from support.locks import leftovers
from support.processes import run_script
from support.waiting import PATIENT, eventually

pytestmark = pytest.mark.skipif(sys.platform != "win32", reason="for Windows: `cargo xtask slow windows`")

MUTEX = """
import asyncio, signal, sys, threading, time, redis, redis.asyncio
from redismutex import RedisMutex, aio
url, key, transport = sys.argv[1:]
conn = redis.from_url(url)
settings = dict(block_time=600, expiry=600, delay=300, transport=transport)
mutex = RedisMutex(conn, **settings)
"""

# Windows delivers Ctrl-C on a new thread, as this does.
CTRL_C = """
def press():
    while not conn.exists(f"redismutex:{{{key}}}:queue"):
        time.sleep(0.01)
    time.sleep(0.5)
    signal.raise_signal(signal.SIGINT)

async def wait():
    async with redis.asyncio.from_url(url) as client:
        await aio.RedisMutex(client, **settings).acquire(key)

threading.Thread(target=press).start()
try:
    %s
except KeyboardInterrupt:
    print("interrupted")
"""

COMMAND = """
import django, sys, time, redis
from django.conf import settings
from django.core import management
url, key = sys.argv[1:]
cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url}
settings.configure(INSTALLED_APPS=["redismutex.django"], CACHES={"default": cache})
work = f'''
import redis, time
conn = redis.from_url({url!r})
assert conn.delete(":1:" + {key!r})
while True:
    time.sleep(0.05)
'''
management.execute_from_command_line(["manage.py", "with_redismutex", "--expiry", "2", key, "shell", "-c", work])
"""


def test_every_module_can_be_imported():
    names = [module.name for module in pkgutil.walk_packages(redismutex.__path__, "redismutex.")]
    assert "redismutex.django.management.commands.with_redismutex" in names
    for name in names:
        importlib.import_module(name)


@pytest.mark.parametrize("call", ["local_server", "stop_local_server"])
def test_private_server_is_refused(call):
    with pytest.raises(MutexConfigError, match=r"not available on Windows.*redis://"):
        getattr(redismutex, call)()


def test_local_mutex_and_pytest_fixture_are_refused(request):
    for use in (RedisMutex.local, lambda: request.getfixturevalue("redismutex_url")):
        with pytest.raises(MutexConfigError, match="not available on Windows"):
            use()


@pytest.mark.parametrize("url", ["unix:///run/redis.sock", "redis+unix:///run/redis.sock"])
def test_unix_socket_is_refused(url, key):
    for server in (url, redis.StrictRedis(unix_socket_path="/run/redis.sock")):
        with pytest.raises(MutexConfigError, match="Windows"):
            RedisMutex(server).acquire(key)


@pytest.mark.parametrize("kind", ["ProactorEventLoop", "SelectorEventLoop"])
def test_tasks_take_turns_on_both_event_loops(server, conn, key, transport, kind):
    inside, turns = [], []

    async def work(mutex, number):
        async with mutex.acquire_lock(key):
            inside.append(number)
            await asyncio.sleep(0.001)
            turns.append(inside.copy())
            inside.clear()

    async def main():
        async with redis.asyncio.from_url(server.url) as client:
            mutex = aio.RedisMutex(client, transport=transport, **PATIENT)
            await asyncio.gather(*(work(mutex, number) for number in range(20)))

    with asyncio.Runner(loop_factory=getattr(asyncio, kind)) as runner:
        runner.run(main())
    assert sorted(turns) == [[number] for number in range(20)]
    assert leftovers(conn, key) == []


@pytest.mark.parametrize("wait", ["mutex.acquire_lock(key)", "asyncio.run(wait())"])
def test_ctrl_c_ends_a_wait(server, conn, key, transport, wait):
    conn.set(key, "somebody", ex=600)
    ran = run_script(MUTEX + CTRL_C % wait, server.url, key, transport)
    assert (ran.stdout, ran.returncode) == ("interrupted\n", 0), ran.stderr


def test_dropped_guard_is_released_before_the_exit(server, conn, key, transport):
    ran = run_script(MUTEX + "print(mutex.acquire(key).key)", server.url, key, transport)
    assert (ran.stdout, ran.returncode) == (f"{key}\n", 0)
    assert_only_a_drop_is_logged(ran.stderr)
    assert leftovers(conn, key) == []


def test_renewal_beyond_the_longest_timeout_does_not_stop_the_scheduler(conn, key):
    with RedisMutex(conn, expiry=365 * 24 * 3600, renew=True, transport="client").acquire(key):
        RedisMutex(conn, expiry=600, transport="client").acquire(f"{key}:dropped")
        eventually(lambda: not conn.exists(f"{key}:dropped"))
        RedisMutex(conn, expiry=600, transport="client").acquire(f"{key}:later")
        eventually(lambda: not conn.exists(f"{key}:later"))


def test_management_command_is_stopped_when_its_lock_is_lost(server, key):
    ran = run_script(COMMAND, server.url, key)
    assert ran.returncode == 79, ran.stderr
    assert "was lost" in ran.stderr
    assert "did not stop it" not in ran.stderr
