"""Runs a cell in a process of its own, because many messages are logged only once in a process."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import uuid
from pathlib import Path
from typing import NamedTuple

from habits import preludes
from habits.cell import Cell, Launcher
from support.host import ROOT
from support.waiting import PATIENCE

# pytest keeps the log to itself, so the test passes it on.
PYTEST_FILE = """
import runpy, sys

def test(caplog):
    runpy.run_path("program.py")
    sys.stderr.write(caplog.text)
"""


class Outcome(NamedTuple):
    #: Negative after a signal, as for a program that hangs.
    exit_code: int
    #: What the rival found in each `work()`: "held", "free" or "failed".
    attempts: list[str]
    stderr: str
    stdout: str = ""


def run(cell: Cell, url: str) -> Outcome:
    # pytest's `tmp_path` contains the cell's name, which could pass for a remedy in a message.
    with tempfile.TemporaryDirectory(prefix="habit_") as name:
        folder = Path(name)
        attempts, stdout, stderr = folder / "attempts", folder / "stdout", folder / "stderr"
        attempts.touch()
        # Files instead of pipes, which a background process would keep open.
        with stdout.open("w") as out, stderr.open("w") as err:
            process = subprocess.Popen(
                _write_program(cell, folder),
                cwd=folder,
                env=_environment(url, attempts),
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                start_new_session=True,
            )
        try:
            process.wait(3 * PATIENCE)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
        return Outcome(process.wait(), attempts.read_text().split(), stderr.read_text(), stdout.read_text())


def _write_program(cell: Cell, folder: Path) -> list[str]:
    """Returns the command that runs it."""
    if cell.launcher is Launcher.BASH:
        # Without the `exit`, bash may replace itself with the last command.
        (folder / "program.sh").write_text(f"{preludes.BASH}\n{cell.program}\nexit $?\n")
        return ["bash", "program.sh"]
    (folder / "program.py").write_text(f"{preludes.PYTHON}\n{cell.setup}\n{cell.program}\n")
    if cell.launcher is Launcher.PYTEST:
        (folder / "test_program.py").write_text(PYTEST_FILE)
        (folder / "pytest.ini").write_text("[pytest]\nfilterwarnings = error\n")
        return [sys.executable, "-m", "pytest", "-qs", "--disable-plugin-autoload", "test_program.py"]
    if cell.launcher is Launcher.STRICT_PYTHON:
        return [sys.executable, "-W", "error", "program.py"]
    return [sys.executable, "program.py"]


def _environment(url: str, attempts: Path) -> dict[str, str]:
    path = [os.environ.get("PYTHONPATH"), str(ROOT / "python/tests")]
    return {
        **os.environ,
        "PYTHON": sys.executable,
        "PYTHONPATH": os.pathsep.join(filter(None, path)),
        # Only a warning that is visible by default counts.
        "PYTHONWARNINGS": "",
        "KEY": f"habit:{uuid.uuid4().hex}",
        "URL": url,
        "ATTEMPTS": str(attempts),
    }
