"""A `Relay` as the address of a service: it speaks a `Dialect`, and moves to another server."""

from __future__ import annotations

import contextlib
import io
import queue
import socket
import threading

from services.dialect import bulk
from support.relay import Relay, spawn
from support.waiting import PATIENCE

#: The commands whose effect a proxy must carry over to a new server.
STATEFUL = (b"HELLO", b"AUTH", b"SELECT", b"SUBSCRIBE", b"UNSUBSCRIBE", b"SSUBSCRIBE", b"SUNSUBSCRIBE")


def packed(words):
    return b"*%d\r\n" % len(words) + b"".join(map(bulk, words))


def read_exactly(stream, length):
    data = stream.read(length)
    if len(data) < length:
        raise EOFError
    return data


def read_line(stream):
    line = stream.readline()
    if not line.endswith(b"\n"):
        raise EOFError
    return line


def read_request(stream):
    count = int(read_line(stream)[1:])
    return [read_exactly(stream, int(read_line(stream)[1:]) + 2)[:-2] for _ in range(count)]


def read_reply(stream):
    line = read_line(stream)
    kind = line[:1]
    if kind in b"$=!" and int(line[1:]) >= 0:
        return line + read_exactly(stream, int(line[1:]) + 2)
    if kind in b"*%~>":
        count = int(line[1:]) * (2 if kind == b"%" else 1)
        return line + b"".join(read_reply(stream) for _ in range(count))
    return line


class Front(Relay):
    def __init__(self, port, dialect):
        super().__init__(port)
        self.dialect = dialect
        self.keeps_connections = dialect.service.keeps_connections
        self._is_open = threading.Event()
        self._is_open.set()
        self._sessions = []

    def suspend(self):
        """Begins an outage, in which requests wait or connections end."""
        self._is_open.clear()
        if not self.keeps_connections:
            for session in self._sessions:
                session.close()

    def resume(self, port):
        """Ends an outage. All requests now go to the server at `port`."""
        self._port = port
        if self.keeps_connections:
            for session in self._sessions:
                session.is_stale = True
        self._is_open.set()

    @property
    def connection_count(self):
        """How many connections clients have made."""
        return len(self._sessions)

    def await_port(self):
        if not self._is_open.wait(PATIENCE if self.keeps_connections else 0):
            raise ConnectionRefusedError
        return self._port

    def _dial(self):
        self._sessions.append(Session(self))
        return self._sessions[-1]


class Session:
    """Stands in for the server's socket in one flow of a `Front`."""

    def __init__(self, front):
        self._front = front
        self._server = None
        #: The next request needs a new connection to a server.
        self.is_stale = True
        self._unparsed = b""
        self._state = []
        self._replies = queue.SimpleQueue()

    def setsockopt(self, *_):
        """Each connection to a server sets its own options."""

    def recv(self, _):
        return self._replies.get()

    def sendall(self, data):
        stream = io.BytesIO(self._unparsed + data)
        try:
            while True:
                self._unparsed = stream.getvalue()[stream.tell() :]
                self._send(read_request(stream))
        except EOFError:
            pass
        except OSError:
            self.close()
            raise

    def shutdown(self, _):
        self.close()

    def close(self):
        self._replies.put(b"")
        self._hang_up()

    def _hang_up(self):
        server, self._server = self._server, None
        if server:
            with contextlib.suppress(OSError), server:
                server.shutdown(socket.SHUT_RDWR)

    def _send(self, words):
        port = self._front.await_port()
        if self.is_stale:
            self.is_stale = False
            self._connect(port)
        if words[0].upper() in STATEFUL:
            self._state.append(words)
        if not (server := self._server):
            raise ConnectionResetError
        server.sendall(packed(self._front.dialect.request(words)))

    def _connect(self, port):
        self._hang_up()
        self._server = server = socket.create_connection(("127.0.0.1", port))
        server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        stream = server.makefile("rb")
        if self._state:
            server.sendall(b"".join(map(packed, [*self._state, [b"PING", b"replayed"]])))
            while b"replayed" not in read_reply(stream):
                pass
        spawn(self._pass_replies, server, stream)

    def _pass_replies(self, server, stream):
        with contextlib.suppress(OSError, EOFError), stream:
            while True:
                self._replies.put(self._front.dialect.reply(read_reply(stream)))
        if server is self._server and not self._front.keeps_connections:
            self.close()
