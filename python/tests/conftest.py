"""A private server for each test run, keys that no other test has, and clients of every kind."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Callable
from urllib.parse import urlencode

import pytest
import redis

import redismutex
import wine

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
WINDOWS = sys.platform == "win32"

# The limit, in seconds, of every wait for something that must happen. A test that passes never
# reaches it.
PATIENCE = 45
# The expiry for a test whose subject is not the end of a lease: no stall of a busy machine ends it.
# It outlasts PATIENCE, so a key that vanishes during a wait was released and has not expired.
LONG_LEASE = 60
# The expiry for a test that waits for a renewal, which comes after 2 s and may be 4 s late.
SHORT_LEASE = 6
# The settings of a mutex whose times are not the subject of the test.
PATIENT = {"block_time": PATIENCE, "expiry": LONG_LEASE}
# Defines the same names at the top of a script for a child process.
LIMITS = f"""
PATIENCE, LONG_LEASE, SHORT_LEASE = {PATIENCE}, {LONG_LEASE}, {SHORT_LEASE}
PATIENT = dict(block_time=PATIENCE, expiry=LONG_LEASE)
"""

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


# A UDP socket on a port's number keeps other test processes from choosing it while nothing listens
# there. It stays until exit, because a client that outlives its test would take the next server on
# that port for its own after a restart, and begin a pause there.
_port_claims: list[socket.socket] = []


def free_port() -> int:
    """Reserves a port. A cluster's bus, 10000 above it, is free too. Both are below the ports that
    the system gives away itself."""
    while True:
        port = random.SystemRandom().randrange(10000, 20000)
        claim = socket.socket(type=socket.SOCK_DGRAM)
        try:
            claim.bind(("127.0.0.1", port))
            for number in (port, port + 10000):
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", number))
        except OSError:
            claim.close()
        else:
            _port_claims.append(claim)
            return port


@atexit.register
def _close_port_claims() -> None:
    for claim in _port_claims:
        claim.close()


class Server:
    """One server of our own: on a free port and on a unix socket.

    The clients and the URL of a `patient` server wait for PATIENCE for a reply. They say so by
    `socket_timeout`, which both transports obey, whereas `reply_timeout` needs the native one.
    """

    def __init__(self, *options: str, patient: bool = False) -> None:
        self.options = options
        self.timeouts: dict[str, Any] = {"socket_timeout": PATIENCE} if patient else {}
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
            # Its warnings go to the captured output of the test.
            self.process = subprocess.Popen([server_binary(), *place, *options])
        eventually(self._answers)

    def _answers(self) -> bool:
        """Asks on the unix socket, where no other server can answer. A server replies only after it
        has bound all its ports."""
        assert self.process.poll() is None, "the server has exited"
        family, address = (socket.AF_INET, ("127.0.0.1", self.port)) if WINDOWS else (socket.AF_UNIX, self.path)
        with contextlib.suppress(OSError), socket.socket(family) as probe:
            probe.settimeout(PATIENCE)
            probe.connect(address)
            probe.sendall(b"PING\r\n")
            return bool(probe.recv(100))
        return False

    @property
    def url(self) -> str:
        return self.url_with()

    def url_with(self, **parameters: Any) -> str:
        return f"redis://127.0.0.1:{self.port}/1?{urlencode({**self.timeouts, **parameters})}".rstrip("?")

    def client(self, **kwargs: Any) -> redis.StrictRedis:
        return redis.StrictRedis(host="127.0.0.1", port=self.port, db=1, **{**self.timeouts, **kwargs})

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


def pytest_sessionstart() -> None:
    # pytest-asyncio 1.2 asks for the current loop, which would create one that nobody closes.
    if sys.version_info < (3, 11):
        asyncio.set_event_loop(None)


@pytest.fixture(scope="session")
def server() -> Iterator[Server]:
    server = Server(patient=True)
    yield server
    server.end()


@pytest.fixture
def own_server() -> Iterator[Callable[..., Server]]:
    """Starts servers that one test alone may kill or stop. Their clients have the default limits."""
    started: list[Server] = []

    def start(*options: str, patient: bool = False) -> Server:
        started.append(Server(*options, patient=patient))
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
    return own_server(patient=True)


@pytest.fixture
def quiet_conn(quiet_server: Server) -> redis.StrictRedis:
    return quiet_server.client()


@pytest.fixture
def mutex(conn: redis.StrictRedis, transport: str) -> redismutex.RedisMutex:
    return redismutex.RedisMutex(conn, delay=0.1, transport=transport, **PATIENT)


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


def queued(conn: Any, key: str) -> int:
    """How many entries the queue of a lock has."""
    return int(conn.zcard(f"redismutex:{{{key}}}:queue"))


def has_lease(conn: Any, key: str, seconds: float, begin: float) -> bool:
    """Whether the key's TTL was set to `seconds` at some time since `begin`, by `time.monotonic`."""
    left = conn.pttl(key) / 1000
    return bool(seconds - (time.monotonic() - begin) - 0.01 <= left <= seconds)


def renewed(guard: Any) -> Callable[[], bool]:
    """A condition for `eventually`: the lease has grown since this call. Fails if it is lost."""
    left = guard.remaining()

    def has_grown() -> bool:
        nonlocal left
        before, left = left, guard.remaining()
        assert guard.is_valid(), "the lock was lost"
        return bool(left > before)

    return has_grown


def requests(conn: Any) -> int:
    """How many scripts the server has been asked to run, by anybody: use `quiet_conn`."""
    return int(conn.info("commandstats").get("cmdstat_evalsha", {"calls": 0})["calls"])


def rests(conn: Any) -> bool:
    """Whether a second goes by in which the server is asked next to nothing."""
    asked = requests(conn)
    time.sleep(1)
    return requests(conn) - asked <= 5


def eventually(holds: Callable[[], Any], patience: float = PATIENCE) -> Any:
    """Waits until `holds()` is true and returns what it is; fails after `patience` seconds."""
    until = time.monotonic() + patience
    while not (result := holds()):
        assert time.monotonic() < until, "it did not come about"
        time.sleep(0.01)
    return result


async def eventually_async(holds: Callable[[], Any]) -> Any:
    """`eventually` for a task: the event loop runs meanwhile."""
    until = time.monotonic() + PATIENCE
    while not (result := holds()):
        assert time.monotonic() < until, "it did not come about"
        await asyncio.sleep(0.01)
    return result


async def end_other_tasks() -> None:
    """Ends the background releases, which would reconnect a closed pool and leave a socket open."""
    await asyncio.sleep(0)
    while others := asyncio.all_tasks() - {asyncio.current_task()}:
        for task in others:
            task.cancel()
        await asyncio.wait(others)


class Stopwatch:
    """Counts the time of a `with` block in short sleeps, so that a stall counts as one of them. For
    an upper bound where the alternative is a fixed timeout, which no test can raise above PATIENCE."""

    def __enter__(self) -> Stopwatch:
        self.seconds, self._stop = 0.0, threading.Event()
        self._thread = threading.Thread(target=self._count)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def _count(self) -> None:
        while not self._stop.wait(0.01):
            self.seconds += 0.01


def run_program(
    command: list[Any], timeout: float = 4 * PATIENCE, **kwargs: Any
) -> subprocess.CompletedProcess[str]:
    """Runs a program and captures its output, which is shown if the program hangs. The program may
    wait several times, each time for PATIENCE."""
    try:
        return subprocess.run(command, capture_output=True, text=True, timeout=timeout, check=False, **kwargs)
    except subprocess.TimeoutExpired as hang:
        for output in (hang.stdout, hang.stderr):
            print(output.decode(errors="replace") if isinstance(output, bytes) else output or "")
        raise


def run_script(
    script: str, *args: str, timeout: float = PATIENCE, **kwargs: Any
) -> subprocess.CompletedProcess[str]:
    """Runs Python in a process of its own, with warnings as errors."""
    return run_program([sys.executable, "-W", "error", "-c", script, *args], timeout, **kwargs)
