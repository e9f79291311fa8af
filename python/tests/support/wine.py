"""Linux servers for tests that run under Wine. `xtask/src/windows/launcher.rs` starts them."""

from __future__ import annotations

import os
import socket
import uuid
from pathlib import Path


class ServerProcess:
    """A server on the Linux side, with the methods of `subprocess.Popen` that the tests use."""

    def __init__(self, options, name):
        assert "REDISMUTEX_LAUNCHER" in os.environ, "run the Windows tests with `cargo xtask slow windows`"
        directory = Path(os.environ["TMP"], f"{name}.data")
        directory.mkdir(exist_ok=True)
        # Wine's drive Z: is the root directory of the host.
        on_host = directory.as_posix().removeprefix("Z:")
        command = Path(os.environ["TMP"], uuid.uuid4().hex)
        words = [os.environ["REDISMUTEX_SERVER"], "--dir", on_host, "--logfile", "/dev/null", *options]
        command.write_bytes("".join(f"{word}\n" for word in words).encode())
        host, port = os.environ["REDISMUTEX_LAUNCHER"].split(":")
        with socket.create_connection((host, int(port))) as connection:
            self._launcher = connection.makefile("rwb")
        reply = self._request(command.name)
        assert reply.isdigit(), reply

    def poll(self):
        return self._request("status") or None

    def send_signal(self, name):
        """Takes the name of the signal, because Windows has no `signal.SIGSTOP`."""
        self._request(name)

    def kill(self):
        self._request("SIGKILL")

    def wait(self):
        self._request("wait")
        self._launcher.close()

    def _request(self, line):
        if self._launcher.closed:
            return "ended"
        self._launcher.write(f"{line}\n".encode())
        self._launcher.flush()
        return self._launcher.readline().decode().strip()
