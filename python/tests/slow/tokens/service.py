"""Real servers with TLS, whose ACL follows a service's rules for tokens, with seconds for hours."""

from __future__ import annotations

import math
import threading
import time
from collections import defaultdict
from typing import Callable, NamedTuple

import redis

from support.clusters import NODE_OPTIONS, form_cluster
from support.servers import Server, free_port
from support.tls import certify
from support.waiting import PATIENCE

# Tokens are issued for a period, and open connections until the end of the next one.
PERIOD_SECONDS = 3
TICK_SECONDS = 0.25
SECRET = "s3cret"
ALL_RIGHTS = ("~*", "&*", "+@all")


def period_of(moment):
    return int(moment // PERIOD_SECONDS)


def end_of_token(issued):
    return (period_of(issued) + 2) * PERIOD_SECONDS


class Expiry(NamedTuple):
    user: Callable[[int], str]
    """The user of a period's tokens."""
    closes: Callable[[float], float]
    """When the service closes a connection that was opened at the given time."""


EXPIRIES = {
    # As at AWS.
    "closed by age": Expiry(user=lambda _: "app", closes=lambda opened: opened + 5),
    # As at Azure, except that a new login does not prolong a connection.
    "closed at expiry": Expiry(user=lambda _: "app", closes=end_of_token),
    # As at Google.
    "left open": Expiry(user=lambda _: "default", closes=lambda _: math.inf),
    # As with a dynamic role of Vault. The server closes the connections of a deleted user.
    "user deleted": Expiry(user=lambda period: f"v-{period}", closes=lambda _: math.inf),
}


def plain_tokens(period):
    """As long as a real token."""
    return [f"{SECRET}-{period}-" + "x" * 1500]


class Node(Server):
    """The user's program connects to `tls_port`. The plain port is for the judge."""

    def __init__(self, folder, *options):
        self.tls_port = free_port()
        super().__init__(
            *("--tls-port", str(self.tls_port), "--tls-auth-clients", "no"),
            *("--tls-cert-file", f"{folder}/server.pem", "--tls-key-file", f"{folder}/server.key"),
            *("--user", "default", "off"),
            *("--user", "admin", "on", ">admin", *ALL_RIGHTS),
            *("--logfile", "log"),
            *options,
        )
        self._admin = redis.Redis(self.host, self.port, username="admin", password="admin", socket_timeout=PATIENCE)

    def admin(self):
        return self._admin

    def tls_connections(self):
        return [it["id"] for it in self.admin().client_list() if it["laddr"].endswith(f":{self.tls_port}")]


class Service:
    """Keeps the current login in the files `token` and `login` of `folder`. `tokens` returns all
    that may be issued in a period."""

    def __init__(self, folder, expiry, is_cluster, tokens, certified_hosts):
        certify(folder, certified_hosts)
        self.folder = folder
        self.expiry = expiry
        self.is_cluster = is_cluster
        self.nodes = [Node(folder, *NODE_OPTIONS) for _ in range(3)] if is_cluster else [Node(folder)]
        #: The periods in which a connection was closed because of its login.
        self.expiries = set()
        self.closes_connections = True
        self._tokens = tokens
        self._users = set()
        self._opened = {}
        self._has_ended = threading.Event()
        self._thread = threading.Thread(target=self._follow_the_clock, daemon=True)

    def __enter__(self):
        if self.is_cluster:
            form_cluster(self.nodes)
        self._period = period_of(time.time())
        self._rotate()
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._has_ended.set()
        self._thread.join()
        for node in self.nodes:
            node.end()

    def login(self):
        period = self._period
        return self.expiry.user(period), self._tokens(period)[0]

    def close_all_connections(self):
        for node in self.nodes:
            for connection in node.tls_connections():
                node.admin().client_kill_filter(_id=connection)

    def _follow_the_clock(self):
        while not self._has_ended.wait(TICK_SECONDS):
            now = time.time()
            if self.closes_connections:
                self._close_expired(now)
            if period_of(now) != self._period:
                self._period = period_of(now)
                self._rotate()

    def _close_expired(self, now):
        for node in self.nodes:
            for connection in node.tls_connections():
                opened = self._opened.setdefault((node, connection), now)
                if now >= self.expiry.closes(opened):
                    node.admin().client_kill_filter(_id=connection)
                    self.expiries.add(period_of(now))

    def _rotate(self):
        passwords = defaultdict(list)
        # The next period's tokens are valid already, because an SDK may sign one before the next
        # tick.
        for period in range(self._period - 1, self._period + 2):
            passwords[self.expiry.user(period)] += [f">{token}" for token in self._tokens(period)]
        for node in self.nodes:
            for user, rules in passwords.items():
                node.admin().execute_command("ACL", "SETUSER", user, "on", "resetpass", *rules, *ALL_RIGHTS)
            if self.closes_connections:
                for user in self._users - passwords.keys():
                    self._delete_user(node, user)
        self._users = set(passwords)
        user, token = self.login()
        self._publish("token", f"{token}\n")
        self._publish("login", f"username={user}\npassword={token}\n")

    def _delete_user(self, node, user):
        if any(connection["user"] == user for connection in node.admin().client_list()):
            self.expiries.add(self._period)
        node.admin().acl_deluser(user)

    def _publish(self, name, text):
        (self.folder / "new").write_text(text)
        (self.folder / "new").replace(self.folder / name)
