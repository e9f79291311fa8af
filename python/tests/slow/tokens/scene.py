"""One row: a holder, a waiter and a leader meet several expiries, beside a rival with a password."""

from __future__ import annotations

import contextlib
import os
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple, Optional

from redismutex import RedisMutex
from slow.tokens import clients
from slow.tokens.clouds import CLOUDS, stub_environment
from slow.tokens.service import EXPIRIES, SECRET, Service, plain_tokens
from support.waiting import PATIENCE, SHORT_LEASE

WATCH_SECONDS = 3 * SHORT_LEASE
LEAST_EXPIRIES = 3
RECONNECT_SECONDS = 3


class Row(NamedTuple):
    expiry: str
    topology: str
    client: str
    recipe: Optional[str] = None

    def __str__(self):
        return " | ".join([f"recipe for {self.recipe}" if self.recipe else self.expiry, self.topology, self.client])


class RivalGotLock(AssertionError):
    pass


def play(row, sdks):
    """Returns what was wrong, or None."""
    tokens = CLOUDS[row.recipe].tokens if row.recipe else plain_tokens
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        hosts = "DNS:localhost" if row.topology == clients.AZURE_CLUSTER else "DNS:localhost,IP:127.0.0.1"
        is_cluster = row.topology != "one server"
        service = stack.enter_context(Service(folder, EXPIRIES[row.expiry], is_cluster, tokens, hosts))
        # Nothing is inherited that could lead an SDK to a real account.
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "PYTHONPATH": os.pathsep.join(map(os.path.abspath, os.environ["PYTHONPATH"].split(os.pathsep))),
        }
        if row.recipe != clients.PRIVATE_AUTHORITY:
            environment["SSL_CERT_FILE"] = str(folder / "ca.pem")
        if row.recipe:
            environment |= stack.enter_context(stub_environment(service))
            environment["PYTHONPATH"] += os.pathsep + str(sdks)
        scene = Scene(row, service, environment, stack)
        is_control = row.client == clients.STALE_CLIENT
        try:
            scene.play()
        except Exception as error:
            if is_control and isinstance(error, RivalGotLock):
                return None
            return f"{type(error).__name__}: {error}\n{scene.output()[-2000:]}".strip()
        return "it kept its locks with an expired token" if is_control else None


class Scene:
    def __init__(self, row, service, environment, stack):
        self.row = row
        self.service = service
        self.environment = environment
        self.stack = stack
        self.roles = clients.roles_of(row.client)
        self.working_roles = [role for role in self.roles if role != "waiter"]
        self.processes = []
        scheme = "redis+cluster" if service.is_cluster else "redis"
        self.rival = RedisMutex(
            f"{scheme}://admin:admin@127.0.0.1:{service.nodes[0].port}?{clients.QUERY}", renew=True
        )
        for name in ("entries", "output"):
            (service.folder / name).touch()

    def play(self):
        # A new server begins with a pause.
        for role in self.roles:
            self.rival.acquire(role, block_time=PATIENCE).release()
        with self.rival.acquire("waiter"):
            self.start_clients()
            self.wait_until("begin", lambda: set(self.entries()) == set(self.working_roles) and self.has_queue())
            pool = ThreadPoolExecutor(1)
            later_waiter = pool.submit(self.wait_behind)
            pool.shutdown(wait=False)
            self.watch()
            # A waiter that is reconnecting at a release may be passed over.
            self.service.closes_connections = False
            time.sleep(RECONNECT_SECONDS)
        self.wait_until("take the released lock", lambda: "waiter" in self.entries())
        (self.service.folder / "stop").touch()
        assert "waiter" in later_waiter.result(PATIENCE), "the waiter lost its place in the queue"
        codes = [process.wait(PATIENCE) for process in self.processes]
        assert not any(codes), f"the exit codes are {codes}"
        assert sorted(self.entries()) == sorted(self.roles), f"the work began as {self.entries()}"
        assert self.row.recipe or SECRET not in self.output(), "a token is in the output"

    def start_clients(self):
        folder = self.service.folder
        with (folder / "output").open("a") as output:
            for command in clients.commands(self.row, self.service):
                streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
                process = subprocess.Popen(command, cwd=folder, env=self.environment, **streams)
                self.processes.append(process)
                self.stack.callback(process.wait)
                self.stack.callback(process.kill)

    def wait_behind(self):
        """Returns the roles that had begun when this waiter's turn came."""
        with self.rival.acquire("waiter", block_time=clients.WAIT_SECONDS):
            return self.entries()

    def watch(self):
        self.keep_checking(WATCH_SECONDS / 2)
        # After this, even a connection that the service leaves open needs a new token.
        self.service.close_all_connections()
        self.keep_checking(WATCH_SECONDS / 2)
        if self.row.expiry != "left open":
            self.wait_until("meet enough expiries", self.has_met_expiries)

    def has_met_expiries(self):
        self.check_locks()
        return len(self.service.expiries) >= LEAST_EXPIRIES

    def keep_checking(self, seconds):
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            self.check_locks()
            time.sleep(1)

    def check_locks(self):
        for role in self.working_roles:
            if (guard := self.rival.try_acquire(role)) is not None:
                guard.release()
                raise RivalGotLock(f"the rival got the lock of the {role}")
        for role in self.roles:
            # This key is in the slot of the role's lock, so a pause there would refuse it.
            free = self.rival.try_acquire(f"{{{role}}}:free")
            assert free is not None, "a free lock was refused"
            free.release()

    def wait_until(self, aim, condition):
        until = time.monotonic() + PATIENCE
        while not condition():
            assert all(process.poll() is None for process in self.processes), f"it ended, and did not {aim}"
            assert time.monotonic() < until, f"it did not {aim}"
            time.sleep(0.25)

    def has_queue(self):
        return any(node.admin().keys("redismutex:{waiter}:queue") for node in self.service.nodes)

    def entries(self):
        return (self.service.folder / "entries").read_text().split()

    def output(self):
        return (self.service.folder / "output").read_text()
