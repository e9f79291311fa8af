"""A private server for each test run, keys that no other test has, and clients of every kind."""

from __future__ import annotations

import contextlib
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Callable

import pytest
import redis

import redismutex
import wine

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
WINDOWS = sys.platform == "win32"

# The limit, in seconds, of every wait for something that must happen. A test that passes never reaches it.
PATIENCE = 60
# The expiry for a test whose subject is not the end of a lease: no stall of a busy machine ends it.
LONG_LEASE = 60

unix_only = pytest.mark.skipif(WINDOWS, reason="needs Unix")


def server_binary() -> str:
    """As the other tests of the workspace find it."""
    named = os.environ.get("REDISMUTEX_SERVER")
    downloaded = [
        ROOT / "target/servers/valkey-9.1/bin/valkey-server",
        ROOT / "target/servers/redis-6.2/bin/redis-server",
    ]
    found = [named, shutil.which("valkey-server"), shutil.which("redis-server"), *map(str, downloaded)]
    for binary in found:
        if binary and os.access(binary, os.X_OK):
            return binary
    pytest.exit("no server: install redis-server or valkey-server, or set REDISMUTEX_SERVER to its path")


def free_port() -> int:
    """Low enough for a cluster's bus, which is 10000 above it, and where the system gives none away
    itself."""
    while True:
        port = random.randint(10000, 22000)
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) != 0:
                return port


class Server:
    """One server of our own: on a free port and on a unix socket."""

    def __init__(self, *options: str) -> None:
        self.options = options
        self.dir = tempfile.mkdtemp(prefix="redismutex-test-")
        self.path = f"{self.dir}/s"
        self.port = free_port()
        self.start()

    def start(self) -> None:
        address = ["--port", str(self.port), "--bind", "127.0.0.1"]
        options = [*address, "--save", "", "--appendonly", "no", "--loglevel", "warning", *self.options]
        if WINDOWS:
            self.process = wine.ServerProcess(options, Path(self.dir).name)
        else:
            place = ["--unixsocket", self.path, "--dir", self.dir]
            self.process = subprocess.Popen([server_binary(), *place, *options], stdout=subprocess.DEVNULL)
        until = time.monotonic() + 10
        while True:
            try:
                with socket.create_connection(("127.0.0.1", self.port), 1):
                    return
            except OSError:
                assert time.monotonic() < until and self.process.poll() is None, "the server does not start"
                time.sleep(0.02)

    @property
    def url(self) -> str:
        return f"redis://127.0.0.1:{self.port}/1"

    def client(self, **kwargs: Any) -> redis.StrictRedis:
        return redis.StrictRedis(host="127.0.0.1", port=self.port, db=1, **kwargs)

    def signal(self, name: str) -> None:
        self.process.send_signal(name if WINDOWS else getattr(signal, name))

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def end(self) -> None:
        self.kill()
        shutil.rmtree(self.dir, ignore_errors=True)


@pytest.fixture
def local_place(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The directory of a private server apart from that of the user. A socket's path is short, and
    pytest's directories are not."""
    with tempfile.TemporaryDirectory(prefix="redismutex-", dir="/tmp") as place:
        monkeypatch.setenv("REDISMUTEX_LOCAL_DIR", f"{place}/redismutex")
        yield Path(place, "redismutex")
        redismutex.stop_local_server(force=True)


@pytest.fixture(scope="session")
def server() -> Iterator[Server]:
    server = Server()
    yield server
    server.end()


@pytest.fixture
def own_server() -> Iterator[Callable[..., Server]]:
    """Starts servers that one test alone may kill."""
    started: list[Server] = []

    def start(*options: str) -> Server:
        started.append(Server(*options))
        return started[-1]

    yield start
    for server in started:
        server.end()


@pytest.fixture
def conn(server: Server) -> Iterator[redis.StrictRedis]:
    client = server.client()
    yield client
    # redis-py 3.5 trips over a connection that the thread which uses it closes at the same time.
    with contextlib.suppress(AttributeError):
        client.connection_pool.disconnect()


@pytest.fixture
def quiet_server(own_server: Callable[..., Server]) -> Server:
    """For tests that count a server's requests or connections. On the shared server, earlier tests
    still release in the background: an interrupted request is released until its lease ends."""
    return own_server()


@pytest.fixture
def quiet_conn(quiet_server: Server) -> redis.StrictRedis:
    return quiet_server.client()


@pytest.fixture
def mutex(conn: redis.StrictRedis, transport: str) -> redismutex.RedisMutex:
    return redismutex.RedisMutex(conn, delay=0.1, transport=transport)


@pytest.fixture
def key() -> str:
    return f"test:{uuid.uuid4()}"


@pytest.fixture(params=["native", "client"])
def transport(request: pytest.FixtureRequest) -> str:
    return str(request.param)


def leftovers(conn: Any, key: str) -> list[Any]:
    """What a lock that nobody holds or waits for must not leave: its record and its queue."""
    names = [key, f"redismutex:{{{key}}}:queue", f"redismutex:{{{key}}}:seen"]
    return [name for name in names if conn.exists(name)]


def requests(conn: Any) -> int:
    """How many scripts the server has been asked to run, by anybody: use `quiet_conn`."""
    return int(conn.info("commandstats").get("cmdstat_evalsha", {"calls": 0})["calls"])


def rests(conn: Any) -> bool:
    """Whether a second goes by in which the server is asked next to nothing."""
    asked = requests(conn)
    time.sleep(1)
    return requests(conn) - asked <= 5


def eventually(holds: Callable[[], Any], patience: float = 5.0) -> Any:
    """Waits until `holds()` is true and returns what it is; fails after `patience` seconds."""
    until = time.monotonic() + patience
    while not (result := holds()):
        assert time.monotonic() < until, "it did not come about"
        time.sleep(0.01)
    return result


def run_script(script: str, *args: str, timeout: float = 20, **kwargs: Any) -> subprocess.CompletedProcess[str]:
    """Runs Python in a process of its own, with warnings as errors."""
    command = [sys.executable, "-W", "error", "-c", script, *args]
    return subprocess.run(command, capture_output=True, text=True, timeout=timeout, check=False, **kwargs)
