"""The package on the newest Python, whichever Python runs the other tests."""

import os
import sys
from pathlib import Path

import pytest

import redismutex
from support.host import ROOT, unix_only
from support.processes import PROGRAMS, run_program

FETCHED = ROOT / "target/tools/python-newest/modern/bin/python"
PYTHON = Path(sys.executable) if sys.version_info >= (3, 15) else FETCHED
PARTS = [
    "decorators",
    "computed_annotations",
    "lazy_annotations",
    "busy_lock",
    "unavailable_server",
    "dropped_guard",
    "tested_guard",
    "credential_provider",
    "exit_stacks",
    "django_decorators",
    "celery_tasks",
]


@unix_only
@pytest.mark.parametrize("lazy_imports", ["normal", "all"])
@pytest.mark.parametrize("part", PARTS)
def test_program_in_modern_python(server, tmp_path, part, lazy_imports):
    assert PYTHON.exists(), "the newest Python is missing: run `cargo xtask servers`"
    # The extension has the stable ABI, so one build serves both versions.
    (tmp_path / "redismutex").symlink_to(Path(redismutex.__file__).parent)
    environment = {**os.environ, "PYTHONPATH": str(tmp_path), "PYTHON_LAZY_IMPORTS": lazy_imports}
    ran = run_program(
        [PYTHON, "-P", PROGRAMS / "modern_python.py", server.url, part], cwd=tmp_path, env=environment
    )
    assert (ran.returncode, ran.stderr) == (0, ""), ran.stderr
