"""Starts and drives the processes of `client_program.py`."""

from __future__ import annotations

import contextlib
import enum
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile

from support.host import ROOT
from support.waiting import PATIENCE

KEY = "app:lock"


class Answer(enum.Enum):
    GRANTED = enum.auto()
    BUSY = enum.auto()
    PAUSED = enum.auto()
    UNAVAILABLE = enum.auto()
    #: An error that says that no retry helps.
    ERROR = enum.auto()


@contextlib.contextmanager
def client_factory():
    """Yields the path that a `Client` connects to."""
    with tempfile.TemporaryDirectory(prefix="redismutex-test-") as folder:
        path = f"{folder}/s"
        command = [sys.executable, "-m", "server_settings.client_program", path]
        with subprocess.Popen(command, cwd=ROOT / "python/tests", stdout=subprocess.PIPE) as process:
            try:
                assert process.stdout.readline() == b"ready\n"
                yield path
            finally:
                process.kill()


class Client:
    """A new process with one mutex, which lives until the end of a `with` block."""

    def __init__(self, factory, urls):
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(factory)
            connection.settimeout(4 * PATIENCE)
            self.stream = connection.makefile("rwb")
        self.is_frozen = False
        self.pid = self.call("open", urls)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        # Any other client ends with its connection.
        if self.is_frozen:
            os.kill(self.pid, signal.SIGKILL)
        self.stream.close()

    def call(self, method, *arguments):
        self.stream.write(json.dumps([method, *arguments]).encode() + b"\n")
        self.stream.flush()
        reply = self.stream.readline()
        assert reply, f"the client has ended in {method}"
        return json.loads(reply)

    def acquire(self, block_time):
        """Returns the answer, and the text of its error. Without a `block_time`, it only tries."""
        answer, text = self.call("acquire", KEY, block_time)
        return Answer[answer], text

    def freeze(self):
        os.kill(self.pid, signal.SIGSTOP)
        self.is_frozen = True
