"""The private local server: it starts once, serves several processes, and admits only its user."""

from __future__ import annotations

import os
import re
import shutil
import signal
import socket
import stat
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from freezegun import freeze_time

import redismutex
from redismutex import MutexConfigError, MutexError, MutexUnavailableError, RedisMutex
from redismutex._core import PrivateServer
from support.processes import run_script
from support.waiting import PATIENT

# Elsewhere nobody can tell where a process works.
linux = pytest.mark.skipif(not Path("/proc/self/cwd").exists(), reason="needs /proc")
LINGER = "loginctl enable-linger"


def server_pids(directory: Path) -> list[int]:
    return PrivateServer.pids(str(directory))


@pytest.fixture(autouse=True)
def place(local_place: Path) -> Path:
    return local_place


def test_it_starts_once_and_is_shared(key: str, place: Path) -> None:
    with ThreadPoolExecutor(4) as pool:
        urls = set(pool.map(lambda _: redismutex.local_server(), range(4)))
    assert len(urls) == 1
    with RedisMutex.local(label="me", **PATIENT).acquire_lock(key):
        holder = RedisMutex(urls.pop()).holder(key)
        assert holder is not None
        assert holder.label == "me"
    assert stat.S_IMODE(place.stat().st_mode) == 0o700
    assert redismutex.stop_local_server() is True
    assert redismutex.stop_local_server() is False


def test_it_is_the_one_of_the_command_line(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, place: Path) -> None:
    """Two would each grant the same lock. The command line has the rest from the core, too."""
    assert Path(PrivateServer.socket()).parent == place
    monkeypatch.delenv("REDISMUTEX_LOCAL_DIR")
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    assert Path(PrivateServer.socket()).parent == Path(f"/tmp/redismutex-{os.getuid()}")
    monkeypatch.setenv("REDISMUTEX_LOCAL_DIR", str(place))


@linux
def test_no_second_server_where_the_files_of_the_first_are_gone(key: str, place: Path) -> None:
    RedisMutex.local(**PATIENT).acquire(key).leak()
    shutil.rmtree(place)
    with pytest.raises(MutexUnavailableError, match="force=True"):
        redismutex.local_server()
    with pytest.raises(MutexUnavailableError, match="force=True"):
        redismutex.stop_local_server()
    assert len(server_pids(place)) == 1
    assert redismutex.stop_local_server(force=True)
    assert not server_pids(place)


@pytest.mark.timed
@linux
def test_no_second_server_where_the_first_stands_still(key: str, place: Path) -> None:
    guard = RedisMutex.local(**PATIENT).acquire(key)
    (server,) = server_pids(place)
    os.kill(server, signal.SIGSTOP)
    try:
        with pytest.raises(MutexUnavailableError, match="does not answer"):
            redismutex.local_server()
        assert server_pids(place) == [server]
    finally:
        os.kill(server, signal.SIGCONT)
    assert guard.is_valid()
    guard.release()


def test_a_server_in_use_is_stopped_by_force_only(key: str) -> None:
    with RedisMutex.local(**PATIENT).acquire(key):
        with pytest.raises(MutexError, match=key):
            redismutex.stop_local_server()
    assert redismutex.stop_local_server()


def test_no_server_is_started_whose_socket_nobody_can_reach(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    long = tmp_path / ("long" * 40)
    long.mkdir()
    with monkeypatch.context() as patch:
        patch.setenv("REDISMUTEX_LOCAL_DIR", str(long))
        long.chmod(0o700)
        with pytest.raises(MutexConfigError, match="REDISMUTEX_LOCAL_DIR"):
            redismutex.local_server()
    assert not server_pids(long)


@linux
def test_it_has_the_limits_and_the_environment_of_nobody(place: Path) -> None:
    """It outlives its first user by days, whose secrets and limits are not for all others."""
    script = """
import redismutex, resource
resource.setrlimit(resource.RLIMIT_NOFILE, (64, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
redismutex.local_server()
"""
    assert run_script(script, env={**os.environ, "SECRET": "hush"}).returncode == 0
    (server,) = server_pids(place)
    assert b"hush" not in Path(f"/proc/{server}/environ").read_bytes()
    limits = Path(f"/proc/{server}/limits").read_text()
    assert not re.search(r"open files\s+64\s", limits)


@pytest.mark.skipif(os.getuid() != 0, reason="other users have their own systemd")
@linux
def test_it_has_its_own_cgroup_where_systemd_gives_one(
    place: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """systemd ends all that is in the cgroup of a service."""
    # Stands for systemd, which no container has: notes what it is asked for, and does it.
    run = tmp_path / "systemd-run"
    run.write_text(
        '#!/bin/sh\nasked=$*\nwhile [ "$1" != -- ]; do shift; done\nshift\n"$@" && echo "$asked" > "$0.done"\n'
    )
    run.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    redismutex.local_server()
    assert (tmp_path / "systemd-run.done").read_text().startswith("--scope ")
    assert len(server_pids(place)) == 1


def test_it_starts_where_systemd_refuses(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = tmp_path / "systemd-run"
    run.write_text("#!/bin/sh\nexit 1\n")
    run.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    assert redismutex.local_server()


@pytest.mark.skipif(os.getuid() != 0, reason="only root can mount")
@linux
def test_only_the_start_inside_a_service_is_logged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = tmp_path / "systemd-run"
    run.write_text("#!/bin/sh\nexit 1\n")
    run.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    cgroup = tmp_path / "cgroup"
    cgroup.write_text("0::/system.slice/report.service\n")
    in_service = ["unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /proc/$$/cgroup; exec "$@"', cgroup]
    script = "import logging, redismutex; logging.basicConfig(); redismutex.local_server()"

    def log() -> list[str]:
        command = [*in_service, sys.executable, "-c", script]
        return subprocess.run(command, capture_output=True, text=True, check=True).stderr.splitlines()

    (warning,) = log()
    assert warning.startswith("WARNING:redismutex:")
    assert "report.service" in warning
    assert LINGER in warning
    assert log() == []


def test_servers_bind_the_path_that_the_cleaning_of_tmp_spares() -> None:
    test_server = redismutex._core.TestServer(PrivateServer.program())
    try:
        for url in (redismutex.local_server(), test_server.url()):
            path = url.removeprefix("redis+unix://")
            with socket.socket(socket.AF_UNIX) as connection:
                connection.connect(path)
                assert connection.getpeername() == os.path.realpath(path)
    finally:
        test_server.stop()


def test_the_wait_for_a_start_ends_where_the_clock_is_frozen() -> None:
    with freeze_time("2026-01-01"), pytest.raises(MutexUnavailableError, match="does not start"):
        redismutex._core.TestServer("false")


def test_greenlets_start_one_server() -> None:
    script = """
from gevent import monkey; monkey.patch_all()
import gevent, redismutex
starts = [gevent.spawn(redismutex.local_server) for _ in range(3)]
print(len({start.get() for start in starts}))
"""
    assert run_script(script).stdout == "1\n"


def test_it_is_nobody_s_child(key: str, place: Path) -> None:
    """It outlives its first user, which has no child to wait for."""
    script = "import redismutex, sys; print(redismutex.local_server())"
    ended = run_script(script)
    # The start logs a warning if these tests run inside a service.
    errors = [line for line in ended.stderr.splitlines() if LINGER not in line]
    assert (errors, ended.returncode) == ([], 0)
    assert ended.stdout.strip() == redismutex.local_server()
    with RedisMutex(redismutex.local_server(), **PATIENT).acquire_lock(key):
        pass


def test_a_machine_without_a_server_is_told_what_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    with pytest.raises(MutexConfigError, match="install Valkey or Redis"):
        PrivateServer.program()
    monkeypatch.setenv("CONDA_PREFIX", "env")
    monkeypatch.setenv("CONDA_EXE", "conda")
    with pytest.raises(MutexConfigError, match="`conda install -c conda-forge valkey-server`"):
        RedisMutex.local()


def test_a_directory_of_others_is_refused(place: Path) -> None:
    place.mkdir(mode=0o755)
    place.chmod(0o755)
    with pytest.raises(MutexConfigError, match="700"):
        redismutex.local_server()
    place.chmod(0o700)
