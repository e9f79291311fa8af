"""Starts and ends the holders and rivals of `servers/test_arrivals.py`."""

from __future__ import annotations

import contextlib
import json
import os
import select
import signal
import subprocess
import sys
from pathlib import Path

from support.arrival_clients import GRANTED, LONG_WAIT, Cell
from support.host import ROOT
from support.waiting import LONG_LEASE, PATIENCE

PROGRAM = Path(sys.executable).with_name("redismutex")
# The scripts of the command line's rivals. `$@` is the options and the key.
COMMANDS = {
    "run": f'exec "$0" run "$@" -- echo {GRANTED}',
    "once": f'exec "$0" once --every 1w "$@" -- echo {GRANTED}',
    "once --repeat": f'exec "$0" once --repeat --every 1w "$@" -- echo {GRANTED}',
    "lead": f'exec "$0" lead "$@" -- echo {GRANTED}',
    "hold": f'eval "$("$0" hold "$@")" && echo {GRANTED}',
}
# These wait without a limit, and take no `--wait`.
SERVICES = ("once --repeat", "lead")


class Worker:
    """A process of `support.arrival_clients`."""

    def __init__(self, role: str, cells: list[Cell], stack: contextlib.ExitStack) -> None:
        command = [sys.executable, "-m", "support.arrival_clients", role]
        pipe = subprocess.PIPE
        process = subprocess.Popen(command, cwd=ROOT / "python/tests", stdin=pipe, stdout=pipe, bufsize=0)
        self.process = stack.enter_context(process)
        stack.callback(process.kill)
        self.send(json.dumps(cells))

    def send(self, line: str) -> None:
        assert self.process.stdin
        self.process.stdin.write(f"{line}\n".encode())

    def wait_until_done(self) -> None:
        assert self.process.stdout
        assert select.select([self.process.stdout], [], [], PATIENCE)[0]
        assert self.process.stdout.readline() == b"done\n"


def call(method: str, *workers: Worker) -> None:
    for worker in workers:
        worker.send(method)
    for worker in workers:
        worker.wait_until_done()


def end_group(process: subprocess.Popen[bytes]) -> None:
    """TERM goes to the whole group, because a shell does not pass it on to `hold`."""
    if process.poll() is None:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, signal.SIGTERM)
    process.wait(PATIENCE)


def start_command(cell: Cell, stack: contextlib.ExitStack) -> None:
    """Starts a rival that is the command line."""
    wait = [] if cell.interface in SERVICES else ["--wait", str(LONG_WAIT)]
    options = ["--url", cell.url_with_settings, "--expiry", str(LONG_LEASE), *wait]
    command = ["sh", "-c", COMMANDS[cell.interface], str(PROGRAM), *options, cell.key]
    with Path(cell.log).open("a") as log:
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
    stack.callback(end_group, process)
