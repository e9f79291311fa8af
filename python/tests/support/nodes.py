"""Server programs, and their processes with a configuration file, users and renamed commands."""

from __future__ import annotations

import shutil
import tempfile
from dataclasses import dataclass
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from support.deployments import SERVICE
from support.servers import Server, launch
from support.waiting import PATIENCE, POLL_SECONDS, wait_for

USER = "app"
#: The user of the test itself, the replicas and the Sentinels. Nothing restricts it.
OPERATOR = "operator"
PASSWORD = "secret"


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

    def start(self, aged=False):
        """Starts in a new directory, where no child of an earlier process can still write a snapshot."""
        self.data = Path(tempfile.mkdtemp(dir=self.dir))
        # A node of a cluster keeps its identity and its slots.
        lines = [f"port {self.port}", f"unixsocket {self.path}", *self.lines]
        if "--sentinel" not in self.options:
            lines.append(f"cluster-config-file {self.dir}/nodes.conf")
        (self.data / "conf").write_text("\n".join(lines) + "\n")
        (self.data / "log").touch()
        aged = aged and "--sentinel" not in self.options
        self.process = launch("conf", *self.options, binary=self.binary, aged=aged, cwd=self.data)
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


class Loopback:
    """The machines of a deployment on this host. Its processes end with `stack`.

    Each server gets those of the settings in `config` that `program` knows, whatever the deployment
    asks for. It has `USER` if there are ACL `rules` for it.
    """

    def __init__(self, program, stack, config, rules, renamed=()):
        self.program = program
        self.stack = stack
        self.renamed = renamed
        self.lines = [f"masteruser {OPERATOR}", f"masterauth {PASSWORD}"]
        self.lines += [f"{name} {value}" for name, value in config.items() if name in program.settings]
        if rules:
            self.lines.append(f"user {USER} on >{PASSWORD} {rules}")

    def start_server(self, *lines):
        node = Node(self.program.binary, [*lines, *self.lines], self.renamed)
        self.stack.callback(node.end)
        return node

    def start_sentinel(self, *lines):
        login = [f"sentinel auth-user {SERVICE} {OPERATOR}", f"sentinel auth-pass {SERVICE} {PASSWORD}"]
        names = [f"sentinel rename-command {SERVICE} {it} {secret_name(it)}" for it in self.renamed]
        sentinel = Node(self.program.binary, [*lines, *login, *names], options=["--sentinel"])
        self.stack.callback(sentinel.end)
        # Clients distrust a primary whose run id the Sentinel does not know. By default that lasts
        # for up to 10 s, which would hide a missing pause.
        sentinel.admin().execute_command("SENTINEL", "DEBUG", "INFO-PERIOD", int(2000 * POLL_SECONDS))
        return sentinel
