"""A pytest fixture: a private server, empty for each test. pytest finds it by itself.

def test_import(redismutex_url):
    with RedisMutex(redismutex_url).acquire_lock("import"):
        ...
"""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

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
    from . import local

    # Avoids pytest's directories and a long TMPDIR: a socket path is limited to about 100 bytes.
    place = Path(tempfile.mkdtemp(prefix="redismutex-", dir="/tmp" if os.access("/tmp", os.W_OK) else None))
    try:
        with (place / "server.log").open("wb") as log:
            process = subprocess.Popen(local.command(), cwd=place, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            yield "unix://" + str(local.wait_until_it_answers(place))
        finally:
            process.terminate()
            process.wait()
    finally:
        shutil.rmtree(place, ignore_errors=True)
