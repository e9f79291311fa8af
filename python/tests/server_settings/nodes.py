"""Server programs, and their processes with the settings of a row."""

from __future__ import annotations

import shutil
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from server_settings.rows import PASSWORD
from support.servers import Server
from support.waiting import PATIENCE

USER = "app"
#: The user of the table itself, the replicas and the Sentinels. No row restricts it.
OPERATOR = "operator"
POLL_SECONDS = 0.2


def wait_for(holds):
    """Like `eventually`, but asks rarely enough for dozens of cells to wait at once."""
    until = time.monotonic() + PATIENCE
    while not holds():
        assert time.monotonic() < until, "the servers did not get ready"
        time.sleep(POLL_SECONDS)


def secret_name(command):
    return f"secret-{command}"


class OperatorConnection(redis.Connection):
    """Knows the new names of renamed commands."""

    def __init__(self, renamed, **kwargs):
        super().__init__(**kwargs)
        self.renamed = renamed

    def send_command(self, command, *arguments, **kwargs):
        name, *subcommand = command.split()
        if name in self.renamed:
            name = secret_name(name)
        super().send_command(name, *subcommand, *arguments, **kwargs)


class Node(Server):
    """A server whose redis.conf has `lines`, and in which the commands `renamed` have secret names."""

    def __init__(self, binary, lines=(), renamed=(), options=()):
        self.binary = binary
        self.lines = [
            *("bind 127.0.0.1", "logfile log", 'save ""'),
            f"user {OPERATOR} on >{PASSWORD} ~* &* +@all",
            *(f"rename-command {command} {secret_name(command)}" for command in renamed),
            *lines,
        ]
        super().__init__(*options)
        pool = redis.ConnectionPool(
            connection_class=OperatorConnection,
            renamed=renamed,
            host=self.host,
            port=self.port,
            username=OPERATOR,
            password=PASSWORD,
            protocol=2,
            socket_timeout=PATIENCE,
            # A restart and the setting `timeout` close the connection.
            retry=Retry(NoBackoff(), 1),
        )
        self._admin = redis.StrictRedis(connection_pool=pool)

    def start(self):
        """Starts in a new directory, where no child of an earlier process can still write a snapshot."""
        self.data = Path(tempfile.mkdtemp(dir=self.dir))
        # A node of a cluster keeps its identity and its slots.
        lines = [f"port {self.port}", f"unixsocket {self.path}", *self.lines]
        if "--sentinel" not in self.options:
            lines.append(f"cluster-config-file {self.dir}/nodes.conf")
        (self.data / "conf").write_text("\n".join(lines) + "\n")
        (self.data / "log").touch()
        self.process = subprocess.Popen([self.binary, "conf", *self.options], cwd=self.data)
        try:
            wait_for(self._answers)
        except AssertionError as error:
            log = (self.data / "log").read_text()
            self.kill()
            shutil.rmtree(self.dir, ignore_errors=True)
            raise AssertionError(f"the server did not start with {self.lines}: {log}") from error

    @property
    def address(self):
        return f"{self.host}:{self.port}"

    def admin(self):
        return self._admin

    def end(self):
        self._admin.connection_pool.disconnect()
        super().end()


@dataclass(frozen=True)
class Program:
    binary: str
    #: Such as "redis-7.0".
    name: str
    version: tuple[int, int]
    #: The names in its `CONFIG GET *`.
    settings: frozenset[str]

    @classmethod
    def at(cls, binary):
        node = Node(str(Path(binary).absolute()))
        try:
            info = node.admin().info("server")
            settings = frozenset(node.admin().config_get("*"))
        finally:
            node.end()
        brand = info.get("server_name", "redis")
        major, minor, _ = map(int, info[f"{brand}_version"].split("."))
        return cls(node.binary, f"{brand}-{major}.{minor}", (major, minor), settings)
