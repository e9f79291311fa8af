"""Private Redis servers and their ports, and the state of replicas and Sentinels."""

from __future__ import annotations

import atexit
import contextlib
import functools
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
import redis

from support import wine
from support.host import ROOT, WINDOWS
from support.waiting import PATIENCE, eventually

#: An address of this host that does not count as local. Only Linux has it.
REMOTE_HOST = "127.0.0.2"
#: The options of a server that listens there too.
REMOTE_OPTIONS = ("--bind", "127.0.0.1", REMOTE_HOST)


def server_binary() -> str:
    """The server's executable, found as the Rust tests find it."""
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


@functools.cache
def _aging_library() -> Path:
    """The testkit's `aged.c`, compiled. Rust's tests share the result."""
    source = ROOT / "crates/testkit/src/server/aged.c"
    library = ROOT / "target/servers/aged.so"
    if not library.exists() or library.stat().st_mtime < source.stat().st_mtime:
        library.parent.mkdir(parents=True, exist_ok=True)
        # Other test processes may load the library meanwhile.
        draft = library.with_name(f"aged.{os.getpid()}.so")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", draft, source], check=True)
        draft.replace(library)
    return library


def launch(
    *arguments: Any, binary: str | None = None, aged: bool = False, **options: Any
) -> subprocess.Popen[bytes]:
    """Starts the process of a test server or Sentinel. `options` are those of `Popen`.

    An `aged` server has been up for an hour, so that no lock waits for it. Only Linux has such
    servers. On other systems, a test's first lock waits for 3 s.
    """
    if aged and sys.platform == "linux":
        options["env"] = {**os.environ, "LD_PRELOAD": str(_aging_library())}
    return subprocess.Popen([binary or server_binary(), *map(str, arguments)], **options)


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
                    # A child that another thread forks now keeps the probe open until its exec.
                    probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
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
    With `patient=False` they have the default limits, which a busy machine can reach.

    It has been up for an hour, unless it is `young` or has been started again.
    """

    host = "127.0.0.1"

    def __init__(self, *options: str, patient: bool = True, young: bool = False) -> None:
        self.options = options
        self.timeouts: dict[str, Any] = {"socket_timeout": PATIENCE} if patient else {}
        self.dir = tempfile.mkdtemp(prefix="redismutex-test-")
        self.path = f"{self.dir}/s"
        self.port = free_port()
        self.start(aged=not young)

    def start(self, aged: bool = False) -> None:
        address = ["--port", str(self.port), "--bind", "127.0.0.1"]
        options = [*address, "--save", "", "--appendonly", "no", "--loglevel", "warning", *self.options]
        if WINDOWS:
            self.process = wine.ServerProcess(options, Path(self.dir).name)
        else:
            place = ["--unixsocket", self.path, "--dir", self.dir]
            # Its warnings go to the captured output of the test.
            self.process = launch(*place, *options, aged=aged)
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

    def admin(self) -> redis.StrictRedis:
        """A client for commands about the server itself, which also works in a cluster."""
        return redis.StrictRedis(self.host, self.port, socket_timeout=PATIENCE, protocol=2)

    def signal(self, name: str) -> None:
        self.process.send_signal(name if WINDOWS else getattr(signal, name))

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def end(self) -> None:
        self.kill()
        shutil.rmtree(self.dir, ignore_errors=True)


@contextlib.contextmanager
def running_sentinel(*lines: str) -> Iterator[int]:
    """Yields the port of a Sentinel whose configuration has these `lines`, once it listens."""
    port = free_port()
    with tempfile.TemporaryDirectory(prefix="redismutex-test-") as folder:
        config = Path(folder, "sentinel.conf")
        config.write_text("\n".join(["bind 127.0.0.1", f"port {port}", *lines, ""]))
        with launch(config, "--sentinel", stdout=subprocess.DEVNULL) as process:
            try:
                eventually(lambda: listens(port))
                yield port
            finally:
                process.kill()


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def port_of(server: redis.StrictRedis) -> int:
    return int(server.connection_pool.connection_kwargs["port"])


def knows(sentinel: redis.Sentinel) -> bool:
    try:
        return bool(sentinel.discover_master("it"))
    except redis.ConnectionError:
        return False


def promoted(replica: redis.StrictRedis) -> bool:
    return bool(replica.info("replication")["role"] == "master")


def follows(replica: redis.StrictRedis) -> bool:
    return replica.info("replication").get("master_link_status") == "up"
