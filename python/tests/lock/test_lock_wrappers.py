"""Whichever method a program wraps, and however, its lock is restored or the log warns."""

from __future__ import annotations

import json

import pytest

from support.processes import read_program, run_script
from support.waiting import LIMITS, PATIENCE

TABLE = LIMITS + read_program("wrapped_methods")


def expected_warning(name, way):
    """A part of the one warning, or `None` if the lock must be restored without any."""
    if way == "wrapt_before" or (name, way) == ("__init__", "before"):
        return f"{name} was wrapped before patch_redis_py"
    if name.startswith("do_"):
        return name
    if name == "acquire" and way != "after":
        return name
    return None


@pytest.mark.timed
def test_lock_with_any_wrapper_is_restored_or_warns(request):
    ended = run_script(TABLE, timeout=3 * PATIENCE, cwd=request.path.parents[1])
    assert ended.returncode == 0, ended.stderr
    outcomes = json.loads(next(line for line in ended.stdout.splitlines() if line.startswith("{")))
    assert len(outcomes) > 250
    assert [key for key, cell in outcomes.items() if not cell["is_restored"] and not cell["log"]] == []
    for key, cell in outcomes.items():
        _, name, way = key.split()
        warning = expected_warning(name, way)
        assert [warning in line for line in cell["log"] if warning] == [True] * bool(warning), (key, cell)
        assert warning or cell == {"is_restored": True, "log": [], "has_run": True, "is_left": False}, key
        assert not cell["is_left"], key
