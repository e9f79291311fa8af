"""At run time, the package's imports go only down the layers of docs/internals/architecture.md."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from importlib.util import resolve_name
from pathlib import PurePath

import pytest

from support.host import ROOT

PACKAGE = ROOT / "python/python/redismutex"
PAGE = (ROOT / "docs/internals/architecture.md").read_text(encoding="utf-8")
LAYERS = {
    module: int(layer)
    for layer, modules in re.findall(r"^\| (\d+) \| (`.*?`) \|", PAGE, re.MULTILINE)
    for module in re.findall(r"`(\w+)`", modules)
}
FILES = [file.relative_to(PACKAGE) for file in PACKAGE.rglob("*") if file.suffix in (".py", ".pyi")]


def top_module(file: PurePath) -> str:
    return PurePath(file.parts[0]).stem


def run_time_imports(node: ast.AST, package: str) -> Iterator[str]:
    """The full names that `node` imports, also inside its functions."""
    if isinstance(node, ast.Import):
        yield from (it.name for it in node.names)
    elif isinstance(node, ast.ImportFrom):
        module = resolve_name("." * node.level + (node.module or ""), package)
        yield from (f"{module}.{it.name}" for it in node.names)
    is_for_types = isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING"
    for child in node.orelse if is_for_types else ast.iter_child_nodes(node):
        yield from run_time_imports(child, package)


def upward_imports(file: PurePath, source: str) -> Iterator[str]:
    for name in run_time_imports(ast.parse(source), ".".join(("redismutex", *file.parts[:-1]))):
        package, module, *_ = *name.split("."), ""
        # A name of the package that is no module comes from `__init__`.
        if package == "redismutex" and LAYERS.get(module, LAYERS["__init__"]) > LAYERS[top_module(file)]:
            yield f"{file} imports {name}"


def test_every_module_has_a_layer() -> None:
    assert set(map(top_module, FILES)) == set(LAYERS)


def test_no_module_imports_from_a_higher_layer() -> None:
    assert [it for file in FILES for it in upward_imports(file, (PACKAGE / file).read_text(encoding="utf-8"))] == []


@pytest.mark.parametrize(
    "source",
    [
        "from ..mutex import RedisMutex",
        "from .. import guard",
        "from .. import RedisMutex",
        "import redismutex",
        "def late():\n    import redismutex._lock.base",
        "if TYPE_CHECKING:\n    from .. import aio\nelse:\n    from redismutex import lock",
    ],
)
def test_upward_import_is_found_in_every_form(source: str) -> None:
    assert len(list(upward_imports(PurePath("_transport/native.py"), source))) == 1
