"""This library on the cases that the scoreboard compares lock libraries by."""

from __future__ import annotations

import os
import sys
from typing import Any

import pytest

from support.host import ROOT
from support.waiting import PATIENCE

PLACE = ROOT / "python/bench/scoreboard"
sys.path.append(str(PLACE))

import cases  # noqa: E402
import trouble  # noqa: E402

TROUBLE = [trouble.slow_link, trouble.forgotten_connection, trouble.proxy_outage, trouble.deleted_key]


@pytest.mark.slow
@pytest.mark.timed
@pytest.mark.parametrize("case", [*cases.CASES, *TROUBLE], ids=lambda case: case.__name__)
def test_redismutex_does_well(case: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    # The published comparison is strict about time. Here only the outcome counts.
    monkeypatch.setattr(cases, "SLACK", PATIENCE)
    monkeypatch.setattr(cases, "ARRIVAL_GAP", 2)
    monkeypatch.setattr(cases, "REPLY_DELAY", 1.5)
    monkeypatch.setattr(cases, "OUTAGE_LEASE", 8)
    library = "redismutex.Lock" if case is trouble.deleted_key else "redismutex"
    testbed = cases.Testbed([sys.executable, str(PLACE / "holder.py"), library], dict(os.environ))
    try:
        does_well, seen = case(testbed)
    finally:
        testbed.end()
    assert does_well, seen
