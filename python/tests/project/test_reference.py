"""The Python reference in docs/ matches the docstrings, which describe every public parameter."""

from __future__ import annotations

import ast
import runpy

import pytest

from support.host import ROOT

GENERATOR = runpy.run_path(str(ROOT / "xtask/src/site/python_api.py"))


def test_reference_is_complete_and_current() -> None:
    stale = [page.name for page, text in GENERATOR["pages"]().items() if page.read_text(encoding="utf-8") != text]
    assert not stale, f"out of date: run `{GENERATOR['COMMAND']}`"


@pytest.mark.parametrize("parameters", ["key, new", "key, *, new=1", "key, **new", ""])
def test_entries_must_match_the_parameters(parameters: str) -> None:
    source = f'def f({parameters}):\n    """Locks.\n\n    Args:\n        key: The name.\n    """'
    with pytest.raises(ValueError, match="the docstring of f needs the entries"):
        list(GENERATOR["Reference"]().function(2, "f", ast.parse(source).body[0]))


def test_page_for_asyncio_has_only_the_differences() -> None:
    page = " ".join(GENERATOR["pages"]()[ROOT / "docs/reference/python-api-asyncio.md"].split())
    assert "If cancelled, the release continues in the background." in page
    assert "`acquire(blocking=None, blocking_timeout=None, token=None, *, sleep=None)`" in page
    # The docstrings of both `try_acquire` have this sentence.
    assert "Only a server that has just started" not in page


def test_entries_must_match_the_parameters_of_a_coroutine() -> None:
    twin, method = ast.parse('def f(key): ...\nasync def f(key):\n    """Locks."""').body
    with pytest.raises(ValueError, match="the docstring of f needs the entries"):
        GENERATOR["Reference"]().async_method("f", method, twin)
