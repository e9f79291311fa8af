"""A TCP proxy that adds 40 ms to each round trip."""

from __future__ import annotations

import contextlib
import queue
import socket
import threading
import time

from conftest import free_port

ONE_WAY_SECONDS = 0.02


class LatencyProxy:
    def __init__(self, port):
        self._port = port
        self._listener = socket.create_server(("127.0.0.1", free_port()))
        self._sockets = [self._listener]
        self.port = self._listener.getsockname()[1]
        self.url = f"redis://127.0.0.1:{self.port}/1"

    def __enter__(self):
        spawn(self._accept)
        return self

    def __exit__(self, *_):
        for one in self._sockets:
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)
            one.close()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                self._sockets.append(client)
                server = socket.create_connection(("127.0.0.1", self._port))
                self._sockets.append(server)
                for source, target in ((client, server), (server, client)):
                    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    chunks = queue.SimpleQueue()
                    spawn(receive, source, chunks)
                    spawn(send, chunks, target)


def spawn(work, *args):
    threading.Thread(target=work, args=args, daemon=True).start()


def receive(source, chunks):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            chunks.put((time.monotonic() + ONE_WAY_SECONDS, data))
    chunks.put(None)


def send(chunks, target):
    with contextlib.suppress(OSError):
        for due, data in iter(chunks.get, None):
            time.sleep(max(0, due - time.monotonic()))
            target.sendall(data)
        target.shutdown(socket.SHUT_RDWR)
