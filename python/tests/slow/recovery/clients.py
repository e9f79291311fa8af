"""Starts the old clients of a row, and records what each of them does.

The programs with the Python and the Rust columns write lines `COLUMN KIND [DETAIL]`:

    exists   there is such a column; `all announced` follows the last
    worked   it has got or renewed its lock
    failed   a call has failed
    lost     a holder has lost its lock
    ended    a call has returned that should go on for ever

A line on their standard input tells the idle columns that the deployment has healed.
"""

from __future__ import annotations

import fcntl
import json
import os
import pty
import struct
import subprocess
import sys
import termios
import threading
import time
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from subprocess import DEVNULL, PIPE
from typing import NamedTuple

import redismutex

from .settings import PASSWORD, PORT, TAGS, WHOLE_ROW_SECONDS, key_of
from .sites import Quorum

COMMAND_LINE = Path(sys.executable).with_name("redismutex")
# The judge holds the keys of these columns during the event.
WAITERS = ("waiter", "standby", "rust-standby", "tokio-standby", "cli-lead", "cli-queued", "cli-wait")
EXIT_CODE_OF_A_LOSS = 79


class Report(NamedTuple):
    time: float
    kind: str
    detail: str


class Column:
    def __init__(self, name, process):
        self.name = name
        self.process = process
        self.reports = []

    def record(self, kind, detail=""):
        self.reports.append(Report(time.monotonic(), kind, detail))

    def all(self, kind, since=0):
        return [it for it in self.reports if it.kind == kind and it.time >= since]

    def look(self, mutex, marker):
        """Records what the client does not report itself. `marker` begins the key of a held lock."""
        if self.process.poll() is not None:
            self.record_exit(self.process.returncode)
        elif self.is_seen_working(mutex, marker):
            self.record("worked")

    def record_exit(self, code):
        self.record("ended", f"exit code {code}: {[it.detail for it in self.all('failed')[-1:]]}")

    def is_seen_working(self, mutex, marker):
        return False


class Command(Column):
    """A process of the command line."""

    def __init__(self, name, words, stdin=DEVNULL, stdout=DEVNULL):
        environment = {**os.environ, "TERM": "xterm"}
        streams = {"stdin": stdin, "stdout": stdout, "stderr": PIPE}
        # Its own session keeps it from the terminal of whoever runs the table.
        super().__init__(
            name, subprocess.Popen(words, **streams, env=environment, text=True, start_new_session=True)
        )
        in_background(self._read_messages)

    def _read_messages(self):
        for line in self.process.stderr:
            event = json.loads(line) if line.startswith("{") else {"message": line.strip()}
            if event.get("message"):
                self.record("failed", event["message"])
            elif event.get("event") == "acquired":
                self.record("worked")


class Leader(Command):
    def is_seen_working(self, mutex, marker):
        try:
            holder = mutex.holder(key_of(self.name))
        except redismutex.MutexError:
            return False
        return holder is not None and holder.label == self.name


class Job(Leader):
    """Either it holds its lock at today's primary, or it has been stopped."""

    def record_exit(self, code):
        if code == EXIT_CODE_OF_A_LOSS:
            self.record("lost")
            self.record("worked")
        else:
            super().record_exit(code)


class Waiter(Command):
    """It exits once the lock is free."""

    def record_exit(self, code):
        # The event may free the key early, and then take it from the job.
        if code in (0, EXIT_CODE_OF_A_LOSS):
            self.record("worked")
        else:
            super().record_exit(code)


class Screen(Command):
    """It lists the locks on a terminal."""

    def __init__(self, name, words):
        self._output = bytearray()
        screen, terminal = pty.openpty()
        fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("4H", 60, 120, 0, 0))
        super().__init__(name, words, stdin=terminal, stdout=terminal)
        in_background(self._read_screen, screen)

    def _read_screen(self, screen):
        while output := os.read(screen, 65536):
            self._output += output

    def is_seen_working(self, mutex, marker):
        return marker.encode() in self._output


class Exporter(Command):
    def __init__(self, name, words, host):
        super().__init__(name, [*words, "--listen", f"{host}:{PORT}"])
        self._host = host

    def is_seen_working(self, mutex, marker):
        with suppress(OSError, HTTPException), closing(HTTPConnection(self._host, PORT, timeout=2)) as exporter:
            exporter.request("GET", "/metrics")
            metrics = exporter.getresponse().read().decode()
            return all(it in metrics for it in ("redismutex_up 1", "redismutex_grantable 1", marker))
        return False


def in_background(function, *args):
    threading.Thread(target=function, args=args, daemon=True).start()


def command_line(site, verb, *words):
    urls = [f"--url={url}" for url in site.urls(password="", longest_lease=site.lease)]
    return [COMMAND_LINE, verb, *urls, "--password-file", site.network.folder / "password", *words]


def start_commands(site):
    def locking(verb, name, *words):
        return command_line(site, verb, "--expiry", str(site.lease), "--label", name, key_of(name), *words)

    (site.network.folder / "password").write_text(PASSWORD)
    service = ("--json", "--", "sleep", str(WHOLE_ROW_SECONDS))
    script = f'trap "exit {EXIT_CODE_OF_A_LOSS}" TERM; eval "$("$@")" || exit; sleep {WHOLE_ROW_SECONDS} & wait'
    commands = [
        Leader("cli-lead", locking("lead", "cli-lead", *service)),
        Job("cli-run", locking("run", "cli-run", *service)),
        Job("cli-hold", ["sh", "-c", script, "sh", *locking("hold", "cli-hold")]),
        Waiter("cli-queued", locking("run", "cli-queued", "--", "true")),
        Waiter("cli-wait", command_line(site, "wait", key_of("cli-wait"))),
        Screen("cli-ls", command_line(site, "ls", "--watch=1")),
        Screen("cli-top", command_line(site, "top", "--delay=1")),
        Exporter("exporter", command_line(site, "exporter"), site.network.new_address()),
    ]
    # A quorum has no `once`.
    if not isinstance(site, Quorum):
        each_second = ("--json", "--repeat", "--every", "1s", "--", "true")
        commands.append(Command("cli-repeat", locking("once", "cli-repeat", *each_second)))
    return commands


class Clients:
    def __init__(self, site, rust_program):
        self.columns = {command.name: command for command in start_commands(site)}
        self.processes = {name: column.process for name, column in self.columns.items()}
        settings = {
            "topology": type(site).__name__,
            "urls": site.urls(),
            "names": site.names,
            "lease": site.lease,
            "ca_file": site.network.ca_file,
        }
        self._start("rust", [rust_program, TAGS[0], str(site.lease), *site.urls(longest_lease=site.lease)])
        self._start("python", [sys.executable, "-m", f"{__package__}.python_clients", json.dumps(settings)])

    def _start(self, language, words):
        process = subprocess.Popen(words, stdin=PIPE, stdout=PIPE, text=True)
        self.processes[language] = process
        self._read(process)
        assert process.poll() is None, f"the clients in {language} have exited"
        in_background(self._read, process)

    def _read(self, process):
        """Returns when all columns are announced, or when the process has exited."""
        for line in process.stdout:
            name, kind, *detail = line.strip().split(" ", 2)
            if kind == "announced":
                return
            if kind == "exists":
                self.columns[name] = Column(name, process)
            else:
                self.columns[name].record(kind, *detail)
        process.wait()

    def wake_idle(self):
        for language in ("python", "rust"):
            # The judge reports a program that has crashed.
            with suppress(BrokenPipeError):
                os.write(self.processes[language].stdin.fileno(), b"healed\n")

    def kill(self):
        for process in self.processes.values():
            process.kill()

    def count(self, entries):
        """The number of open files (`fd`) or threads (`task`) of each process that still runs."""
        counts = {}
        for name, process in self.processes.items():
            with suppress(FileNotFoundError, ProcessLookupError, PermissionError):
                counts[name] = len(os.listdir(f"/proc/{process.pid}/{entries}"))
        return counts
