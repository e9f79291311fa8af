"""The migration of docs/guides/once.md, with a shell for each host."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from support.host import ROOT, unix_only
from support.recipe_site import replaced
from support.waiting import PATIENCE, SHORT_LEASE, eventually

pytestmark = unix_only

BIN = Path(sys.executable).parent
SECTION = (ROOT / "docs/guides/once.md").read_text().split("# A migration for each release\n")[1]
SCRIPT = SECTION.split("```sh\n")[1].split("```")[0]
PROGRAMS = {
    # It ends when the test has written its exit code.
    "migrate": "echo began >> log; until [ -s code ]; do sleep 0.05; done; echo ended >> log; exit $(cat code)",
    "serve": "echo served >> log",
}


class Fleet:
    def __init__(self, server, place):
        self.server = server
        self.place = place
        self.hosts = []
        (place / "log").touch()
        for name, text in PROGRAMS.items():
            (place / name).write_text(f"#!/bin/sh\n{text}\n")
            (place / name).chmod(0o755)

    def start(self, script=SCRIPT):
        # The lease is also the length of the pause after a restart.
        url = f"redis://127.0.0.1:{self.server.port}/1?expiry={SHORT_LEASE}&reply_timeout={PATIENCE}"
        environment = {**os.environ, "REDISMUTEX_URL": url, "PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}"}
        host = subprocess.Popen(["sh", "-c", script], cwd=self.place, env=environment, start_new_session=True)
        self.hosts.append(host)
        return host

    def start_runner(self, script=SCRIPT):
        host = self.start(script)
        eventually(lambda: self.log() == ["began"])
        return host

    def start_waiter(self):
        host = self.start()
        eventually(lambda: self.server.client().keys("redismutex:*:queue"))
        return host

    def end_migrations(self, code):
        (self.place / "code").write_text(str(code))

    def log(self):
        return (self.place / "log").read_text().split()


def kill(host):
    os.killpg(host.pid, signal.SIGKILL)
    host.wait()


def exit_codes(*hosts):
    return [host.wait(PATIENCE) for host in hosts]


@pytest.fixture
def fleet(own_server, tmp_path):
    fleet = Fleet(own_server("--appendonly", "yes", "--appendfsync", "always"), tmp_path)
    yield fleet
    for host in fleet.hosts:
        if host.poll() is None:
            kill(host)


def test_hosts_wait_for_one_migration_of_each_release(fleet):
    hosts = fleet.start_runner(), fleet.start_waiter()
    fleet.end_migrations(0)
    assert exit_codes(*hosts) == [0, 0]
    assert exit_codes(fleet.start()) == [0]
    assert fleet.log() == ["began", "ended", "served", "served", "served"]
    assert round(fleet.server.client().ttl("redismutex:{migrate:2.4.0}:last") / (365 * 24 * 3600)) == 20

    assert exit_codes(fleet.start(replaced(SCRIPT, "2.4.0", "2.5.0"))) == [0]
    assert fleet.log()[5:] == ["began", "ended", "served"]


def test_no_host_serves_until_a_migration_has_succeeded(fleet):
    hosts = fleet.start_runner(), fleet.start_waiter()
    fleet.end_migrations(3)
    assert exit_codes(*hosts) == [3, 3]
    fleet.end_migrations(0)
    assert exit_codes(fleet.start()) == [0]
    assert fleet.log() == ["began", "ended"] * 3 + ["served"]


def test_host_does_not_wait_for_the_last_attempt(fleet):
    """This is why the recipe's `--retry` is huge."""
    script = replaced(SCRIPT, "--retry 1000000", "--retry 0")
    fleet.start_runner(script)
    assert exit_codes(fleet.start(script)) == [0]
    assert fleet.log() == ["began", "served"]


def test_waiting_host_takes_over_from_a_killed_one(fleet):
    runner, waiter = fleet.start_runner(), fleet.start_waiter()
    kill(runner)
    eventually(lambda: fleet.log() == ["began", "began"])
    fleet.end_migrations(0)
    assert exit_codes(waiter) == [0]
    assert fleet.log() == ["began", "began", "ended", "served"]


@pytest.mark.timed
def test_migration_runs_once_through_crashes_of_the_server(fleet):
    hosts = fleet.start_runner(), fleet.start_waiter()
    fleet.server.kill()
    fleet.server.start()
    fleet.end_migrations(0)
    assert exit_codes(*hosts) == [0, 0]
    fleet.server.kill()
    fleet.server.start()
    assert exit_codes(fleet.start()) == [0]
    assert fleet.log() == ["began", "ended", "served", "served", "served"]


def test_migration_runs_again_after_a_loss_of_data(fleet, own_server):
    fleet.server = own_server()
    fleet.end_migrations(0)
    assert exit_codes(fleet.start()) == [0]
    fleet.server.kill()
    fleet.server.start()
    assert exit_codes(fleet.start()) == [0]
    assert fleet.log() == ["began", "ended", "served"] * 2
