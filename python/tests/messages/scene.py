"""The servers and clients of one incident, and the transcript of what the clients print.

Each client is a process, because a process logs some warnings only once.
"""

from __future__ import annotations

import contextlib
import os
import re
import select
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

import redis

from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, eventually

PASSWORD = "hunter2secret"
PROGRAM = Path(sys.executable).with_name("redismutex")
APPLICATION = Path(__file__).with_name("application.py")
# Like `work` of the application.
JOB = "#!/bin/sh\necho working\nread line\n"


class Scene(contextlib.ExitStack):
    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder = folder
        #: What the next client connects to.
        self.urls: list[str] = []
        self.clients: list[Client] = []
        #: The fixed value for each text that differs from run to run.
        self.aliases: dict[str, str] = {}
        self._server_count = 0
        folder.mkdir()

    def server(self, *options: str, young: bool = False) -> Server:
        """Starts a server, and points later clients to it. They log in, but its `admin` need not."""
        server = Server("--user", "app", "on", f">{PASSWORD}", "~*", "&*", "+@all", *options, young=young)
        self.callback(server.end)
        self._server_count += 1
        self.aliases[f"127.0.0.1:{server.port}"] = f"10.0.0.{self._server_count}:6379"
        self.urls = [url(server.port)]
        return server

    def admin(self, server: Server) -> redis.StrictRedis:
        return self.enter_context(server.admin())

    def spawn(self, command: list[Any], **options: Any) -> subprocess.Popen[bytes]:
        process = self.enter_context(subprocess.Popen(command, cwd=self.folder, **options))
        self.callback(process.kill)
        return process

    def python(self, settings: str = "") -> Python:
        """Starts an application that has a `mutex` with these settings."""
        client = Python(self, [sys.executable, APPLICATION])
        return client.call(f"mutex = RedisMutex(URL{settings and ', '}{settings})")

    def command(self, line: str) -> Command:
        """Starts the command line. Its `sh job.sh` works until `finish`."""
        script = self.folder / "job.sh"
        if not script.exists():
            script.write_text(JOB)
        client = Command(self, [PROGRAM, *shlex.split(line)])
        client.transcript.append("$ redismutex " + line.encode("unicode_escape").decode())
        return client

    def transcript(self) -> str:
        text = "\n\n".join("\n".join(client.transcript) for client in self.clients)
        for real, fixed in self.aliases.items():
            text = text.replace(real, fixed)
        for number, client in enumerate(self.clients, 1):
            label = rf"[\w.-]+:{client.process.pid} (sh|python)(\d(\.\d+)?)?"
            text = re.sub(label, rf"web-{number}:4711 \1", text)
        # A fencing token.
        text = re.sub(r"\b\d{16}\b", "1798346851204417", text)
        # Redis names the user since version 7.2.
        text = text.replace("User app has no permissions to run", "this user has no permissions to run")
        # The words of Redis 7.0 and older.
        text = text.replace(
            "this user has no permissions to access one of the keys used as arguments",
            "No permissions to access a key",
        )
        # The number of ECONNREFUSED on macOS.
        return text.replace("os error 61", "os error 111")


def url(port: int, scheme: str = "redis", path: str = "/0", reply_timeout: int = PATIENCE) -> str:
    return f"{scheme}://app:{PASSWORD}@127.0.0.1:{port}{path}?reply_timeout={reply_timeout}&expiry={LONG_LEASE}"


class Client:
    def __init__(self, scene: Scene, command: list[Any]) -> None:
        self.transcript: list[str] = []
        self._log = scene.folder / f"{len(scene.clients)}.log"
        self._lines_read = 0
        self._stdout = ""
        environment = {name: value for name, value in os.environ.items() if not name.startswith("REDISMUTEX_")}
        environment["REDISMUTEX_URL"] = " ".join(scene.urls)
        with self._log.open("ab") as log:
            self.process = scene.spawn(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, bufsize=0, env=environment
            )
        scene.clients.append(self)

    def output(self) -> str:
        """All that it has printed, including the lines that the transcript leaves out."""
        return self._log.read_bytes().decode() + self._stdout

    def working(self) -> Any:
        """Waits until its work has begun."""
        self._reach("working")
        return self

    def logs(self, pattern: str) -> None:
        """Waits for a line with `pattern`, and leaves out those before it."""
        line = eventually(lambda: next((it for it in self._unread() if re.search(pattern, it)), None))
        self._lines_read += self._unread().index(line) + 1
        self.transcript.append(line)

    def skips(self, pattern: str) -> None:
        """Like `logs`, but also leaves out that line, whose cause differs from run to run."""
        self.logs(pattern)
        self.transcript.pop()

    def _unread(self) -> list[str]:
        return self.output().split("\n")[self._lines_read : -1]

    def _keep(self, pattern: str) -> None:
        lines = self._unread()
        self._lines_read += len(lines)
        self.transcript += [line for line in lines if re.search(pattern, line)]

    def _send(self, line: str) -> None:
        self.process.stdin.write(f"{line}\n".encode())

    def _reach(self, stage: str) -> None:
        assert select.select([self.process.stdout], [], [], PATIENCE)[0], self.output()
        assert self.process.stdout.readline().decode() == f"{stage}\n", self.output()


class Python(Client):
    def begin(self, statement: str) -> Python:
        self.transcript.append(f">>> {statement}")
        self._send(statement)
        return self

    def ends(self) -> Python:
        """Waits for the end of the statement, and keeps all its lines."""
        self._reach("done")
        self._keep("")
        return self

    def call(self, statement: str) -> Python:
        return self.begin(statement).ends()

    def notice_outage(self) -> None:
        """Makes a request fail, outside the transcript, so that no later one meets the old connection."""
        self._send('mutex.locked("probe")')
        self._reach("done")
        self._lines_read += len(self._unread())

    def finish(self) -> None:
        """Lets `work` return."""
        self._send("")
        self.ends()


class Command(Client):
    #: Leaves out the report of a wait, which appears whenever a step happens to take a second.
    NO_STATUS = r"^(?!redismutex: (waiting for|acquired|the server is available again) )"

    def ends(self, keep: str = NO_STATUS) -> None:
        """Waits for the exit, and keeps the lines that match."""
        code = self.process.wait(PATIENCE)
        self._stdout = self.process.stdout.read().decode()
        self._keep(keep)
        self.transcript.append(f"[exit code {code}]")

    def finish(self) -> None:
        """Lets the job succeed."""
        self._send("")
        self.ends()
