"""A TCP proxy that breaks a connection at the worst moment."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Callable
from typing import Optional

from support.relay import Relay


class Proxy(Relay):
    """The relay of the tests, with the faults that only the scoreboard has."""

    def __init__(self, port: int) -> None:
        super().__init__(port)
        #: Checked for each reply. The first time it is true, the reply and connection are dropped.
        self.loses_reply_if: Optional[Callable[[], bool]] = None
        #: Checked for each reply. The first time it is true, the reply waits for `reply_delay`.
        self.delays_reply_if: Optional[Callable[[], bool]] = None
        self.reply_delay = 0.0
        #: The seconds by which every reply is delayed.
        self.round_trip = 0.0
        #: If set, the reply to every request, which is not forwarded.
        self.error = b""
        self._forgotten: set[socket.socket] = set()
        self._is_cut = False

    def cut(self, seconds: float) -> None:
        """Closes all connections, and closes new ones for `seconds`."""
        self._is_cut = True
        for connection in self._sockets:
            if connection is not self._listener:
                with contextlib.suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)
        time.sleep(seconds)
        self._is_cut = False

    def forget_connections(self) -> None:
        """Drops the requests of all open connections in silence. Unlike after `forget_flows`, what
        the server sends still passes. New connections work."""
        self._forgotten.update(self._sockets)

    def _connect(self, client: socket.socket) -> None:
        if self._is_cut:
            client.close()
        else:
            super()._connect(client)

    def _intercept(self, client: socket.socket, data: bytes, is_request: bool) -> bool:
        if is_request:
            if error := self.error:
                # Each command of a pipeline begins with `*`.
                client.sendall(error * (data.count(b"\r\n*") + 1))
                return True
            return client in self._forgotten
        if self.loses_reply_if and self.loses_reply_if():
            self.loses_reply_if = None
            client.shutdown(socket.SHUT_RDWR)
            return True
        if self.delays_reply_if and self.delays_reply_if():
            self.delays_reply_if = None
            time.sleep(self.reply_delay)
        time.sleep(self.round_trip)
        return False
