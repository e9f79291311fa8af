"""Tests share code only through `support`, so that each file can be moved or run alone. Their long
programs are files, so that ruff reads them."""

import ast
import re
import textwrap

from support.host import ROOT

# A search of the text also finds the imports in scripts for child processes.
IMPORT_OF_A_TEST = re.compile(
    r"^ *(?:from [\w.]+ import |from |import )[\w.]*\b(?:test_\w+|conftest)\b", re.MULTILINE
)
MAX_INLINE_LINES = 25


def test_nothing_imports_a_test_file_or_conftest():
    files = [file for folder in ("tests", "bench") for file in (ROOT / "python" / folder).rglob("*.py")]
    assert files
    assert [file for file in files if IMPORT_OF_A_TEST.search(file.read_text(encoding="utf-8"))] == []


def is_long_program(node):
    if isinstance(node, ast.JoinedStr):
        text = "".join(part.value if isinstance(part, ast.Constant) else "field" for part in node.values)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        text = node.value
    else:
        return False
    if len(text.strip().splitlines()) <= MAX_INLINE_LINES:
        return False
    try:
        ast.parse(textwrap.dedent(text))
    except SyntaxError:
        return False
    return True


def test_no_long_program_stands_in_a_string():
    found = [
        f"{file.name}:{node.lineno}"
        for file in (ROOT / "python/tests").rglob("*.py")
        # The gate's Python cannot parse its syntax.
        if file.name != "modern_python.py"
        for node in ast.walk(ast.parse(file.read_bytes()))
        if is_long_program(node)
    ]
    assert found == [], "move these to python/tests/programs"
