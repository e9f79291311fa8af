"""gunicorn and a Celery worker under `lead`, with a standby. The tests take the part of systemd, with
the command lines and signals of `deploy/leader.service`."""

import configparser
import contextlib
import os
import shlex
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from celery import Celery

from support.host import ROOT
from support.locks import queued
from support.servers import free_port
from support.waiting import PATIENCE, SHORT_LEASE, eventually

pytestmark = [pytest.mark.timed, pytest.mark.skipif(sys.platform != "linux", reason="systemd is for Linux")]
BIN = Path(sys.executable).parent
PROGRAM = BIN / "redismutex"
KEY = "leader-scheduler"
WORK = """
import os, time
from pathlib import Path

def work(name):
    Path(f"{name}.began").write_text(str(os.getpid()))
    while not Path(f"{name}.go").exists():
        time.sleep(0.02)
    Path(f"{name}.done").touch()
"""


class Gunicorn:
    reloading, stopping = "Hang up", "Handling signal: term"
    source = """
def app(environ, start_response):
    work(environ["PATH_INFO"][1:])
    start_response("200 OK", [])
    return [b"done"]
"""

    def __init__(self, stack, url):
        self.stack, self.port, self.requests = stack, free_port(), {}
        limits = "--timeout 0 --graceful-timeout 600"
        self.command = f"gunicorn service:app -b 127.0.0.1:{self.port} {limits} --no-control-socket"

    def connect(self):
        with contextlib.suppress(ConnectionRefusedError):
            return socket.create_connection(("127.0.0.1", self.port), PATIENCE)

    def send(self, name):
        self.requests[name] = self.stack.enter_context(eventually(self.connect))
        self.requests[name].sendall(f"GET /{name} HTTP/1.0\r\n\r\n".encode())

    def succeeded(self, name, host):
        with self.requests[name] as request, request.makefile("rb") as response:
            return response.read().endswith(b"done")


class CeleryWorker:
    reloading, stopping = "Restarting celery worker", "Warm shutdown"
    command = "celery -A service worker -c 1 --without-mingle --without-gossip"
    source = """
from celery import Celery
app = Celery(broker=os.environ["REDISMUTEX_URL"].split("?")[0])
app.task(name="work")(work)
"""

    def __init__(self, stack, url):
        self.app = stack.enter_context(Celery(broker=url.split("?")[0], set_as_current=False))

    def send(self, name):
        self.app.send_task("work", [name])

    def succeeded(self, name, host):
        return eventually((host.place / f"{name}.done").exists) and "WorkerLostError" not in host.log()


class Host:
    """One copy of the unit, in a directory and a session of its own."""

    def __init__(self, stack, place, daemon, url, options):
        units = configparser.ConfigParser()
        units.read(ROOT / "deploy/leader.service")
        self.unit, self.place, self.daemon = units["Service"], place, daemon
        place.mkdir()
        (place / "service.py").write_text(WORK + daemon.source)
        _, subcommand, *words, _ = shlex.split(self.unit["ExecStart"])
        name, *arguments = daemon.command.split()
        line = [PROGRAM, subcommand, *options, *words, BIN / name, *arguments]
        env = {**os.environ, "REDISMUTEX_URL": url, "PYTHONUNBUFFERED": "1"}
        with (place / "log").open("a") as log:
            self.main = subprocess.Popen(line, cwd=place, env=env, stdout=log, stderr=log, start_new_session=True)
        stack.callback(self.close)

    def close(self):
        if self.processes():
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.main.pid, signal.SIGKILL)
        self.main.wait()
        print(self.log())

    def log(self):
        return (self.place / "log").read_text()

    def processes(self):
        """The names of the session's living processes."""
        names = []
        for pid in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError):
                if os.getsid(int(pid)) == self.main.pid:
                    name, rest = Path(f"/proc/{pid}/stat").read_text("latin-1").split("(", 1)[1].rsplit(") ", 1)
                    names += [] if rest[0] in "ZX" else [name]
        return names

    def workers(self):
        return [name for name in self.processes() if name not in (PROGRAM.name, "lock-guardian", "exe")]

    def reload(self):
        subprocess.run(shlex.split(self.unit["ExecReload"].replace("$MAINPID", str(self.main.pid))), check=True)

    def stop(self):
        assert self.unit["KillMode"] == "mixed", "systemd would signal the workers too"
        self.main.send_signal(signal.Signals[self.unit["KillSignal"]])
        eventually(lambda: self.daemon.stopping in self.log())

    def begin(self, name):
        self.daemon.send(name)
        eventually((self.place / f"{name}.began").exists)

    def finish(self, name):
        (self.place / f"{name}.go").touch()
        assert self.daemon.succeeded(name, self)


@pytest.fixture(params=[Gunicorn, CeleryWorker])
def deploy(request, quiet_server, quiet_conn, tmp_path):
    """Starts a leader with these further options and the running work "first", and a standby."""

    def start(*options):
        daemon = request.param(stack, quiet_server.url)
        leader = Host(stack, tmp_path / "leader", daemon, quiet_server.url, options)
        leader.begin("first")
        assert len(leader.workers()) >= 2
        standby = Host(stack, tmp_path / "standby", daemon, quiet_server.url, [])
        eventually(lambda: queued(quiet_conn, KEY))
        return leader, standby

    with contextlib.ExitStack() as stack:
        yield start


def test_reload_and_stop_cut_no_work_and_the_standby_takes_over(deploy):
    leader, standby = deploy()
    standby.reload()
    leader.reload()
    eventually(lambda: leader.daemon.reloading in leader.log())
    leader.finish("first")
    old_worker = Path("/proc", (leader.place / "first.began").read_text())
    eventually(lambda: not old_worker.exists())

    leader.begin("second")
    leader.stop()
    assert standby.main.poll() is None
    assert standby.workers() == []
    leader.finish("second")
    assert leader.main.wait(PATIENCE) == 0
    assert leader.workers() == []

    standby.begin("third")
    standby.finish("third")


@pytest.mark.parametrize("ending", ["loss", "loss in a stop", "max-hold in a stop", "kill -9 in a stop"])
def test_no_process_works_on_without_the_lock(deploy, quiet_conn, ending):
    limit = ["--max-hold", str(2 * SHORT_LEASE)] if "max-hold" in ending else []
    # With this `--kill-after`, only the unit's `--on-lost kill` ends the workers in time.
    leader, standby = deploy("--expiry", str(SHORT_LEASE), "--kill-after", "1h", *limit)
    if "stop" in ending:
        leader.stop()
    if "loss" in ending:
        quiet_conn.set(KEY, "another holder")
        eventually(lambda: "the lock was lost" in leader.log())
        quiet_conn.delete(KEY)
    elif "kill" in ending:
        leader.main.kill()

    eventually(standby.workers)
    assert leader.workers() == []
    standby.begin("second")
    standby.finish("second")
    if ending == "loss":
        eventually(lambda: queued(quiet_conn, KEY))
    else:
        assert leader.main.wait(PATIENCE) == (-signal.SIGKILL if "kill" in ending else 79)
