"""Runs the tests that docs/guides/testing.md shows, on an application with each kind of lock."""

from __future__ import annotations

import sys
import time
from pathlib import Path

import pytest

from support.documents import example
from support.processes import read_program, run_program
from support.waiting import PATIENCE

# The second round finds the server emptied under connections that are still open.
EACH_LOCK = """
@pytest.mark.parametrize("round", [1, 2])
def test_each_lock_is_on_the_private_server(shop, round):
    for key, function in shop.FUNCTIONS_BY_KEY.items():
        assert function(key), key

def test_job_is_due_again_in_a_later_test(shop):
    assert shop.export() == "exported"
"""


def distant_cron() -> str:
    """A daily schedule whose period does not end during the test."""
    return f"0 {(time.gmtime().tm_hour + 12) % 24} * * *"


@pytest.mark.timed
@pytest.mark.usefixtures("local_place")
def test_fixture_of_the_guide_redirects_an_application(tmp_path: Path) -> None:
    pytest.importorskip("celery")
    pytest.importorskip("django")
    job = example("guides/testing.md", "Decorated functions")
    job = job.replace('"redis://localhost:6379/1"', "URL").replace('"0 3 * * *"', repr(distant_cron()))
    (tmp_path / "shop.py").write_text(read_program("tested_shop") + job)
    (tmp_path / "test_shop.py").write_text(example("guides/testing.md", "Python") + EACH_LOCK)
    ended = run_program([sys.executable, "-m", "pytest", "-q"], PATIENCE, cwd=tmp_path)
    assert "6 passed" in ended.stdout, ended.stdout + ended.stderr
