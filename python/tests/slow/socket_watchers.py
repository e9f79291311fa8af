"""Real tools that wrap sockets, alone and stacked. `cargo xtask slow frameworks` installs the tools and
names this file; the gate does not collect it."""

import itertools
import sys

import pytest

from support.processes import run_program

WATCHERS = {
    "blockbuster": "import blockbuster; blockbuster.BlockBuster().activate()",
    "aiocop": "import aiocop; aiocop.patch_audit_functions()",
    "sentry": "from sentry_sdk.integrations.socket import SocketIntegration; SocketIntegration.setup_once()",
}
# Each of these stands for a wrapper that may lead elsewhere, and poses as the original if it can.
OTHERS = {
    "function": "wrap(socket.socket, 'connect')",
    "look-up": "wrap(socket, 'getaddrinfo')",
    "partial": "socket.getaddrinfo = functools.partial(socket.getaddrinfo)",
    "wrapt": "import wrapt; wrapt.wrap_function_wrapper(socket.socket, 'connect', lambda f, _, a, k: f(*a, **k))",
    "mock": "mock.patch.object(socket.socket, 'connect', side_effect=socket.socket.connect).start()",
    "pytest-socket": "import pytest_socket; pytest_socket.socket_allow_hosts(['127.0.0.1'])",
}
HEAD = """
import asyncio, functools, socket, sys, redis, redis.asyncio, redismutex.aio
from unittest import mock
url, key = sys.argv[1:]
def wrap(owner, name):
    original = getattr(owner, name)
    setattr(owner, name, functools.wraps(original)(lambda *args, **kwargs: original(*args, **kwargs)))
originals = socket.socket.connect, socket.getaddrinfo
"""
IS_NATIVE = """
assert socket.socket.connect is not originals[0] or socket.getaddrinfo is not originals[1], "nothing is wrapped"
for connection in (url, redis.from_url(url)):
    with redismutex.RedisMutex(connection, transport="native", expiry=600).acquire(key):
        pass
assert redismutex.Lock(redis.from_url(url), key, 600).transport == "native"

async def work(connection):
    async with redismutex.aio.RedisMutex(connection, transport="native", renew=True, block_time=600).acquire(key):
        await asyncio.sleep(0.01)
    async with redismutex.aio.Lock(connection, key, 600):
        await asyncio.sleep(0.01)

# blockbuster raises if any of this blocks the event loop.
async def main():
    await asyncio.gather(work(url), work(url), work(redis.asyncio.from_url(url)))
asyncio.run(main())
"""
IS_REFUSED = """
assert redismutex.RedisMutex(redis.from_url(url)).transport == "client"
try:
    redismutex.RedisMutex(url)
except redismutex.MutexConfigError as error:
    assert "has replaced socket." in str(error) and "blockbuster" not in str(error), error
else:
    raise AssertionError("the URL bypasses the wrapper")
"""


def run(server, key, *lines):
    ran = run_program([sys.executable, "-c", "\n".join([HEAD, *lines]), server.url, key])
    assert ran.returncode == 0, ran.stderr


@pytest.mark.parametrize("stack", [*zip(WATCHERS), *itertools.product(WATCHERS, repeat=2)], ids="+".join)
def test_watchers_are_ignored(server, key, stack):
    run(server, key, *map(WATCHERS.get, stack), IS_NATIVE)


def test_watcher_of_the_sockets_of_gevent_is_ignored(server, key):
    locks = "redismutex.RedisMutex(url).acquire(key).release()"
    run(server, key, "import gevent.monkey; gevent.monkey.patch_socket()", *WATCHERS.values(), locks)


@pytest.mark.parametrize("order", [1, -1], ids=["watcher inside", "watcher outside"])
@pytest.mark.parametrize("other", OTHERS)
@pytest.mark.parametrize("watcher", WATCHERS)
def test_watcher_hides_no_other_wrapper(server, key, watcher, other, order):
    run(server, key, *[WATCHERS[watcher], OTHERS[other]][::order], IS_REFUSED)
