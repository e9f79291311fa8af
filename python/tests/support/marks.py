"""Chooses the cases of a table that the gate runs."""

import pytest


def slow_except(cases, *in_gate):
    """The `cases` as parameters of a test. All but those `in_gate` have the mark `slow`."""
    assert all(case in cases for case in in_gate), f"{in_gate} has a case that the table lacks"
    return [case if case in in_gate else pytest.param(case, marks=pytest.mark.slow) for case in cases]
