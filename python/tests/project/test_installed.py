"""What an installation brings: dependencies, the command line, modules that import nothing on their
own."""

from __future__ import annotations

import importlib.metadata
import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

import redismutex
from support.processes import run_program, run_script
from support.waiting import PATIENCE

MODULE = [sys.executable, "-m", "redismutex"]


def test_redis_comes_with_the_package() -> None:
    """`import redis` is the first line of the Quickstart, and 1.0.0 brought it."""
    needed = importlib.metadata.requires("redismutex") or []
    assert any(line.startswith("redis>=") and "extra" not in line for line in needed), needed


def test_wheel_installs_the_native_program() -> None:
    program = Path(sysconfig.get_path("scripts"), "redismutex")
    assert not program.read_bytes().startswith(b"#!")
    assert (
        subprocess.check_output([program, "--version"], text=True, timeout=PATIENCE).split()[-1]
        == redismutex.__version__
    )


def test_module_takes_a_lock_with_an_empty_path(server, key: str) -> None:
    command = [*MODULE, "run", "--url", server.url, key, "--", "/bin/sh", "-c", 'echo "$REDISMUTEX_KEY"; exit 3']
    ran = run_program(command, env={**os.environ, "PATH": ""})
    assert (ran.returncode, ran.stdout) == (3, f"{key}\n"), ran.stderr


def run_installed(root: Path, programs: list[str]) -> subprocess.CompletedProcess[str]:
    """Runs a copy of `__main__.py` in `root/lib/site`. Each of `programs` prints its own name."""
    site = root / "lib/site"
    for directory in ("redismutex", "redismutex-2.dist-info"):
        (site / directory).mkdir(parents=True)
    shutil.copy(Path(redismutex.__file__).with_name("__main__.py"), site / "redismutex")
    (site / "redismutex-2.dist-info/METADATA").write_text("Name: redismutex\n")
    (site / "redismutex-2.dist-info/RECORD").write_text("../../bin/redismutex,,\n")
    for directory in programs:
        program = root / directory / "redismutex"
        program.parent.mkdir()
        program.write_text(f'#!/bin/sh\necho {directory} "$#" "$@"\n')
        program.chmod(0o755)
    command = [sys.executable, "-S", "-m", "redismutex", "ls", "a b"]
    environment = {**os.environ, "PATH": str(root / "path"), "PYTHONPATH": str(site)}
    return run_program(command, cwd=root, env=environment)


@pytest.mark.parametrize(
    "programs", [["bin", "path"], ["lib/site/bin", "bin", "path"], ["path"]], ids=["prefix", "target", "path"]
)
def test_module_prefers_its_own_program(tmp_path: Path, programs: list[str]) -> None:
    assert run_installed(tmp_path, programs).stdout == f"{programs[0]} 2 ls a b\n"


def test_module_says_how_to_restore_the_program(tmp_path: Path) -> None:
    ran = run_installed(tmp_path, [])
    assert ran.returncode == 127
    assert "pip install" in ran.stderr
    # The bare name may fetch an older release from PyPI.
    assert "redismutex" not in ran.stderr.partition("pip install")[2].split()


def test_package_imports_no_framework() -> None:
    frameworks = ("django", "celery", "apscheduler", "pytest", "flask", "werkzeug")
    ran = run_script(f"import sys, redismutex; print([name for name in {frameworks} if name in sys.modules])")
    assert ran.stdout == "[]\n"
