"""The private network of one row: its names, its addresses, and the servers at them."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import tempfile
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from support.servers import Server, launch
from support.tls import certify
from support.waiting import PATIENCE, eventually

from .settings import PASSWORD, PORT, USER

DOMAIN = "recovery.test"
ADDRESSES = [f"127.1.0.{last}" for last in range(10, 50)]


class Network:
    def __init__(self, folder, server_binary, has_tls):
        assert os.getpid() == 1, "only an isolated process may replace /etc/hosts"
        self.folder = folder
        self.server_binary = server_binary
        self.ca_file = str(folder / "ca.pem") if has_tls else None
        self.nodes = []
        self._unused = iter(ADDRESSES)
        self._names = {}
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        (folder / "hosts").touch()
        (folder / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
        for name in ("hosts", "nsswitch.conf"):
            subprocess.run(["mount", "--bind", folder / name, f"/etc/{name}"], check=True)
        if has_tls:
            self.issue_certificates()

    def issue_certificates(self):
        certify(self.folder, ",".join([f"DNS:*.{DOMAIN}", *(f"IP:{it}" for it in ADDRESSES)]))

    def new_address(self):
        return next(self._unused)

    def new_name(self):
        name = f"n{len(self._names)}.{DOMAIN}"
        self._names[name] = None
        return name

    def point(self, name, node):
        """Without a `node`, the name does not resolve."""
        self._names[name] = node and node.host
        text = "".join(f"{address} {name}\n" for name, address in self._names.items() if address)
        # One write of a fixed size, so that no reader finds the file empty.
        with (self.folder / "hosts").open("r+b", buffering=0) as file:
            file.write(text.ljust(4000).encode())

    def start_server(self, *lines, kind=None, host=None):
        return (kind or Node)(self, *lines, host=host)

    def start_sentinel(self, *lines):
        return Node(self, *lines, is_sentinel=True)

    def living(self):
        return [node for node in self.nodes if node.is_up]

    def port_options(self):
        if not self.ca_file:
            return ["--port", str(PORT)]
        return [
            *("--port", "0"),
            *("--tls-port", str(PORT)),
            *("--tls-cert-file", self.folder / "server.pem"),
            *("--tls-key-file", self.folder / "server.key"),
            *("--tls-ca-cert-file", self.ca_file),
            *("--tls-auth-clients", "no"),
            *("--tls-replication", "yes"),
            *("--tls-cluster", "yes"),
        ]


class Node(Server):
    """A server or a Sentinel with an address of its own, whose configuration has `lines`."""

    port = PORT

    def __init__(self, network, *lines, host=None, password=PASSWORD, is_sentinel=False):
        self.network = network
        self.host = host or network.new_address()
        self.dir = tempfile.mkdtemp(dir=network.folder)
        self.path = f"{self.dir}/s"
        self.options = ("--sentinel",) if is_sentinel else ()
        self._placeholders = []
        if not is_sentinel:
            lines = ('save ""', "repl-diskless-sync-delay 0", f"user {USER} on >{password} ~* &* +@all", *lines)
        Path(self.dir, "conf").write_text("\n".join(lines) + "\n")
        network.nodes.append(self)
        self.start()

    def start(self):
        """Starts at `host`, with the files of its last run."""
        for placeholder in self._placeholders:
            placeholder.close()
        arguments = [
            *("conf", *self.options, *self.network.port_options()),
            *("--bind", self.host),
            *("--bind-source-addr", self.host),
            *("--cluster-announce-ip", self.host),
            *("--protected-mode", "no"),
            *("--unixsocket", self.path),
            *("--logfile", "log"),
        ]
        aged = not hasattr(self, "process") and "--sentinel" not in self.options
        self.process = launch(*arguments, binary=self.network.server_binary, aged=aged, cwd=self.dir)
        eventually(self._answers)
        # A Sentinel closes the connections of a server whose role it changes.
        reconnect = Retry(NoBackoff(), 1)
        self._admin = redis.Redis(unix_socket_path=self.path, socket_timeout=PATIENCE, protocol=2, retry=reconnect)
        self.is_up = True

    def admin(self):
        """Always the same connection, which still works at `maxclients`."""
        return self._admin

    def ask(self, *words):
        return self._admin.execute_command(*words)

    def announce(self, name):
        """Makes a node of a cluster known by `name`, and lets it redirect to names."""
        self.ask("CONFIG", "SET", "cluster-announce-hostname", name, "cluster-preferred-endpoint-type", "hostname")

    def stop(self, how="refusing"):
        """`how` says what its address does from now on.

        refusing   It refuses connections.
        silent     It drops packets, as that of a deleted pod does.
        mute       It accepts connections and never answers, as a proxy may.
        frozen     The same, and the old connections stay open too.
        """
        self.is_up = False
        if how == "frozen":
            self.process.send_signal(signal.SIGSTOP)
            return
        self.kill()
        address = (self.host, PORT)
        if how == "mute":
            self._placeholders = [socket.create_server(address, backlog=1000)]
        if how == "silent":
            # A listener whose backlog is full drops each SYN.
            listener = socket.create_server(address, backlog=0)
            filler = socket.socket()
            filler.setblocking(False)
            filler.connect_ex(address)
            self._placeholders = [listener, filler]

    def thaw(self):
        self.process.send_signal(signal.SIGCONT)
        self.is_up = True


class Stranger(Node):
    """A server of another deployment, which records the keys that are set on it."""

    def start(self):
        super().start()
        self.ask("CONFIG", "SET", "notify-keyspace-events", "E$")
        self._events = self.admin().pubsub()
        self._events.subscribe("__keyevent@0__:set")
        assert self._events.get_message(timeout=PATIENCE)

    def written_keys(self):
        self._events.ping()
        keys = set()
        while (event := self._events.get_message(timeout=PATIENCE))["type"] != "pong":
            keys.add(event["data"].decode())
        return keys
