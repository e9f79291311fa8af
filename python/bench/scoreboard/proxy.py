"""A TCP proxy that breaks a connection at the worst moment."""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from collections.abc import Callable
from typing import Optional

from support.servers import free_port


class Proxy:
    """Forwards all traffic, until a fault is set up."""

    def __init__(self, port: int) -> None:
        self._to = port
        self._listener = socket.create_server(("127.0.0.1", free_port()))
        self.url = f"redis://127.0.0.1:{self._listener.getsockname()[1]}/1"
        self._connections: list[socket.socket] = []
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
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self, seconds: float) -> None:
        """Closes all connections, and closes new ones for `seconds`."""
        self._is_cut = True
        for connection in self._connections:
            close(connection)
        time.sleep(seconds)
        self._is_cut = False

    def forget_connections(self) -> None:
        """Drops the requests of all open connections in silence. New connections work."""
        self._forgotten.update(self._connections)

    def end(self) -> None:
        for connection in [self._listener, *self._connections]:
            close(connection)
            connection.close()

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            if self._is_cut:
                client.close()
                continue
            server = socket.create_connection(("127.0.0.1", self._to))
            self._connections += [client, server]
            threading.Thread(target=self._requests, args=(client, server), daemon=True).start()
            threading.Thread(target=self._replies, args=(client, server), daemon=True).start()

    def _requests(self, client: socket.socket, server: socket.socket) -> None:
        while data := read(client):
            try:
                if self.error:
                    # Each command of a pipeline begins with `*`.
                    client.sendall(self.error * (data.count(b"\r\n*") + 1))
                elif client not in self._forgotten:
                    server.sendall(data)
            except OSError:
                break
        close(server)

    def _replies(self, client: socket.socket, server: socket.socket) -> None:
        while data := read(server):
            if self.loses_reply_if and self.loses_reply_if():
                self.loses_reply_if = None
                break
            if self.delays_reply_if and self.delays_reply_if():
                self.delays_reply_if = None
                time.sleep(self.reply_delay)
            time.sleep(self.round_trip)
            try:
                client.sendall(data)
            except OSError:
                break
        close(client)
        close(server)


def read(connection: socket.socket) -> bytes:
    try:
        return connection.recv(65536)
    except OSError:
        return b""


def close(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
