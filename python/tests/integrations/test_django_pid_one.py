"""A signal ends `with_redismutex` alike as PID 1 of a container and as another process."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys

import pytest

from support.django_project import Project
from support.locks import queued
from support.processes import read_program
from support.waiting import PATIENCE, eventually

pytestmark = pytest.mark.skipif(
    sys.platform != "linux" or os.geteuid() != 0, reason="a PID namespace needs Linux and root"
)

JOB = read_program("django_stopped_job")
# /proc is that of the test, so this prints the PID that the test sees.
LAUNCH = 'ulimit -c 0; read pid _ < /proc/self/stat; echo $pid; exec env --default-signal -u PYTHONUNBUFFERED "$@"'
INIT = ["sh", "-c", '"$@"; exit $?', "init"]


@pytest.fixture(params=[True, False], ids=["pid-1", "child"])
def is_pid_one(request):
    return request.param


@pytest.fixture
def start(is_pid_one, server, tmp_path, key):
    """Starts a kind of job in a PID namespace. Returns `unshare`, and the PID of manage.py."""
    project = Project(tmp_path, server.url)
    (tmp_path / "jobs/management/commands/job.py").write_text(JOB)

    def begin(kind):
        command = ["unshare", "--pid", "--fork", "--kill-child", *([] if is_pid_one else INIT)]
        command += ["sh", "-c", LAUNCH, "sh", sys.executable, "manage.py", "with_redismutex", key, "job", kind]
        process = subprocess.Popen(
            command, cwd=tmp_path, env=project.environment, stdout=subprocess.PIPE, text=True
        )
        cleanup.enter_context(process)
        cleanup.callback(process.kill)
        return process, int(process.stdout.readline())

    with contextlib.ExitStack() as cleanup:
        yield begin


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGQUIT])
def test_signal_ends_the_wait(start, conn, key, number):
    conn.set(f"app:1:{key}", "rival", ex=600)
    process, pid = start("plain")
    eventually(lambda: queued(conn, f"app:1:{key}"))
    os.kill(pid, number)
    assert process.wait(PATIENCE) == 128 + number
    assert process.stdout.read() == ""


def test_thread_of_the_command_does_not_outlast_term(start, is_pid_one, conn, key):
    process, pid = start("thread")
    assert process.stdout.readline() == "works\n"
    os.kill(pid, signal.SIGTERM)
    assert process.wait(PATIENCE) == 128 + signal.SIGTERM
    assert not conn.exists(f"app:1:{key}")
    if is_pid_one:
        assert process.stdout.read().endswith("ends\n")


def test_second_term_ends_the_cleanup(start):
    process, pid = start("cleanup")
    for line in ("works\n", "cleans up\n"):
        assert line in process.stdout
        os.kill(pid, signal.SIGTERM)
    assert process.wait(PATIENCE) == 128 + signal.SIGTERM


@pytest.mark.parametrize("is_pid_one", [True])
@pytest.mark.parametrize("kind", ["process", "atexit"])
def test_nothing_outlasts_the_lock_of_pid_one(start, kind):
    """During an `atexit` function, daemon threads and subprocesses would work without the lock."""
    process, pid = start(kind)
    assert process.stdout.readline() == "works\n"
    os.kill(pid, signal.SIGTERM)
    assert process.wait(PATIENCE) == 128 + signal.SIGTERM
