"""Tests share code only through `support`, so that each file can be moved or run alone."""

import re

from support.host import ROOT

# A search of the text also finds the imports in scripts for child processes.
IMPORT_OF_A_TEST = re.compile(
    r"^ *(?:from [\w.]+ import |from |import )[\w.]*\b(?:test_\w+|conftest)\b", re.MULTILINE
)


def test_nothing_imports_a_test_file_or_conftest():
    files = [file for folder in ("tests", "bench") for file in (ROOT / "python" / folder).rglob("*.py")]
    assert files
    assert [file for file in files if IMPORT_OF_A_TEST.search(file.read_text(encoding="utf-8"))] == []
