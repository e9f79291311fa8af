"""Reads examples from the manual, so that tests run the text that users copy."""

from __future__ import annotations

from support.host import ROOT


def example(page: str, heading: str) -> str:
    """The first block of Python under a heading of a page in docs/."""
    _, section = (ROOT / "docs" / page).read_text().split(f"# {heading}\n")
    return section.split("```python\n")[1].split("```")[0]
