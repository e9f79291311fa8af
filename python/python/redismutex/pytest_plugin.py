"""A pytest fixture: a private server, empty for each test. pytest finds it by itself.

    def test_import(redismutex_url):
        with RedisMutex(redismutex_url).acquire_lock("import"):
            ...

The guide is docs/guides/testing.md.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

# pytest loads this plugin in every run, so the fixtures import their dependencies lazily.


@pytest.fixture
def redismutex_url(_redismutex_server: str) -> str:
    """The URL of a private server, for `RedisMutex` and for `redis.from_url`. It is empty when the
    test begins.

    Needs the program `valkey-server` or `redis-server` on the PATH.
    """
    import redis

    with redis.from_url(_redismutex_server) as client:
        client.flushall()
    return _redismutex_server


@pytest.fixture(scope="session")
def _redismutex_server() -> Iterator[str]:
    from . import _core, local

    # On Windows this raises the error that explains why there is no `TestServer`.
    program = local._server().program()
    server = _core.TestServer(program)
    # redis-py knows a socket only as `unix://`.
    yield server.url().removeprefix("redis+")
    server.stop()
