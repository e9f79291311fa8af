"""Reports how long the recipes for rate limits delay other work.

The workloads are two tests of `cargo xtask slow frameworks`, which assert order and limits, and record
their delays. Run it on a quiet machine, with `cargo xtask bench --frameworks`.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

TESTS = Path(__file__).resolve().parents[1] / "tests"
WORKLOADS = (
    f"{TESTS}/integrations/test_celery_rate.py::test_backlog_does_not_starve_an_unrelated_task",
    f"{TESTS}/slow/rate_limits.py",
)
BACKLOG_TASKS = 150


class Figures:
    """A pytest plugin that collects what the tests pass to `record_property`."""

    def __init__(self) -> None:
        self.by_name: dict[str, object] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.by_name.update(report.user_properties)


def main() -> int:
    os.environ["REDISMUTEX_TEST_JOBS"] = str(BACKLOG_TASKS)
    figures = Figures()
    status = pytest.main(["-q", *WORKLOADS, *sys.argv[1:]], plugins=[figures])
    print(f"\n| delay | at a load of {os.getloadavg()[0]:.1f} |\n|---|---|")
    for name, figure in figures.by_name.items():
        print(f"| {name} | {figure} |")
    return status


if __name__ == "__main__":
    sys.exit(main())
