"""The table of borrowed names: what a user sees when a library has renamed one of them.

A library joins the table with a test in tests/borrowed:

    @each_name(redismutex._borrowed.celery)
    def test_loss_is_reported(row, url):
        check_loss(row, url, imports="import redismutex.celery", use="...", outcome="warning")
"""

from __future__ import annotations

import json
import subprocess
import sys
import textwrap
from pathlib import Path
from types import ModuleType
from typing import NamedTuple

import pytest

from redismutex._borrowed.base import Borrowed

from .waiting import PATIENCE


class Row(NamedTuple):
    borrowed: Borrowed
    name: str


def each_name(module: ModuleType):
    """Runs a test with a `row` for each name that `module` declares."""
    rows = [
        pytest.param(Row(borrowed, name), id=f"{constant}-{name}")
        for constant, borrowed in vars(module).items()
        if isinstance(borrowed, Borrowed)
        for name in borrowed.names
    ]
    assert rows
    return pytest.mark.parametrize("row", rows)


def check_loss(row: Row, url: str, *, use: str, outcome: str, imports: str = "", within=None, remove=None):
    """Runs a program in which the library lacks `row.name`, and returns what the program printed.

    The program runs `imports` and takes a plain lock, which must both succeed in silence. Then it
    runs `use` twice, with the variable `url`. If `outcome` is "error", both runs must be refused.
    If it is "warning", both must succeed, with one warning between them.

    The last part of the name is renamed in the source of the packages `within`, by default in that
    of the library. Where that cannot work, `remove` is the code that removes it instead.
    """
    library = row.borrowed.library
    plan = {
        "url": url,
        "word": row.name.rpartition(".")[2],
        "within": [] if remove else within or [library.module],
        "remove": textwrap.dedent(remove or ""),
        "imports": textwrap.dedent(imports),
        "use": textwrap.dedent(use),
    }
    # Run as a file, it would find the modules of this folder before those of a library.
    program = Path(__file__).with_name("renamed_library.py").read_text(encoding="utf-8")
    command = [sys.executable, "-c", program, json.dumps(plan)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert done.returncode == 0, done.stderr
    *printed, last = done.stdout.splitlines()
    seen = json.loads(last)
    assert seen["before_use"] == []
    counts = {"error": len(seen["error"]), "warning": len(seen["warning"])}
    assert counts == {"error": {"error": 2, "warning": 0}, "warning": {"error": 0, "warning": 1}}[outcome], seen
    for message in seen[outcome]:
        assert f"{library.name} {library.version()} has no {row.name!r}" in message
        assert "upgrade redismutex" in message
    return printed
