"""The package's imports go only down the layers of docs/internals/architecture.md. Private names of
other libraries and reflection stand only where that page allows them."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache
from importlib.util import resolve_name
from pathlib import PurePath

import pytest

from redismutex import _redis_py
from support.host import ROOT

PACKAGE = ROOT / "python/python/redismutex"
PAGE = (ROOT / "docs/internals/architecture.md").read_text(encoding="utf-8")
SECTION = PAGE.split("## The layers of the Python package\n")[1]
LAYERS = {
    module: int(layer)
    for layer, modules in re.findall(r"^\| (\d+) \| (`.*?`) \|", SECTION, re.MULTILINE)
    for module in re.findall(r"`(\w+)`", modules)
}
FILES = [file.relative_to(PACKAGE) for file in PACKAGE.rglob("*") if file.suffix in (".py", ".pyi")]
SOURCES = {file: (PACKAGE / file).read_text(encoding="utf-8") for file in FILES}
#: A handle names the mutex that returns it.
HANDLES = {
    "_compat/held_mutex.py imports redismutex.mutex.RedisMutex",
    "_compat/aio_held_mutex.py imports redismutex.aio.RedisMutex",
    "_patterns/aio_turns.py imports redismutex.aio.RedisMutex",
}


def top_module(file: PurePath) -> str:
    return PurePath(file.parts[0]).stem


def imports(node: ast.AST, package: str) -> Iterator[str]:
    """The full names that `node` imports, also inside its functions and under `TYPE_CHECKING`."""
    if isinstance(node, ast.Import):
        yield from (it.name for it in node.names)
    elif isinstance(node, ast.ImportFrom):
        module = resolve_name("." * node.level + (node.module or ""), package)
        yield from (f"{module}.{it.name}" for it in node.names)
    for child in ast.iter_child_nodes(node):
        yield from imports(child, package)


def upward_imports(file: PurePath, source: str) -> Iterator[str]:
    for name in imports(ast.parse(source), ".".join(("redismutex", *file.parts[:-1]))):
        package, module, *_ = *name.split("."), ""
        # A name of the package that is no module comes from `__init__`.
        if package == "redismutex" and LAYERS.get(module, LAYERS["__init__"]) > LAYERS[top_module(file)]:
            yield f"{file.as_posix()} imports {name}"


def test_every_module_has_a_layer() -> None:
    assert set(map(top_module, FILES)) == set(LAYERS)


def test_no_module_imports_from_a_higher_layer() -> None:
    found = {it for file in FILES for it in upward_imports(file, SOURCES[file])}
    assert found == HANDLES


def test_no_circle_has_more_than_three_modules() -> None:
    modules = {".".join(("redismutex", *it.with_suffix("").parts)).removesuffix(".__init__"): it for it in FILES}
    reached = {}
    for module, file in modules.items():
        tree = ast.parse(SOURCES[file])
        names = imports(tree, ".".join(("redismutex", *file.parts[:-1])))
        reached[module] = {name if name in modules else name.rpartition(".")[0] for name in names} & modules.keys()
    # The extension imports nothing. Its stub only names the values that it is passed.
    reached["redismutex._core"] = set()
    for middle in modules:
        for targets in reached.values():
            if middle in targets:
                targets |= reached[middle]
    for module, targets in reached.items():
        circle = {other for other in targets if module in reached[other]}
        assert len(circle) <= 3, sorted(circle)


@pytest.mark.parametrize(
    "source",
    [
        "from ..mutex import RedisMutex",
        "from .. import guard",
        "from .. import RedisMutex",
        "import redismutex",
        "def late():\n    import redismutex._lock.base",
        "if TYPE_CHECKING:\n    from .. import aio",
    ],
)
def test_upward_import_is_found_in_every_form(source: str) -> None:
    assert len(list(upward_imports(PurePath("_transport/native.py"), source))) == 1


def reaches_behind_boundary(file: PurePath, source: str) -> Iterator[str]:
    """What `source` imports from `_redis_py` although its entry does not export it."""
    for name in imports(ast.parse(source), ".".join(("redismutex", *file.parts[:-1]))):
        if name.startswith("redismutex._redis_py") and name.split(".", 2)[-1] not in _redis_py.__all__:
            yield f"{file.as_posix()} imports {name}"


def test_clients_are_read_only_through_the_entry_of_redis_py() -> None:
    outside = {file: source for file, source in SOURCES.items() if top_module(file) != "_redis_py"}
    assert [it for file, source in outside.items() for it in reaches_behind_boundary(file, source)] == []


@pytest.mark.parametrize(
    "source",
    [
        "from .._redis_py import read_client, overrides",
        "from .._redis_py.reading import read_client",
        "from .. import _redis_py",
        "import redismutex._redis_py.topology",
    ],
)
def test_import_behind_the_boundary_is_found_in_every_form(source: str) -> None:
    assert len(list(reaches_behind_boundary(PurePath("_transport/native.py"), source))) == 1


def is_private(name: str) -> bool:
    return name.startswith("_") and not name.endswith("__")


def defined_names(tree: ast.AST) -> Iterator[str]:
    """What a module defines: functions, classes, their variables, and attributes of `self`."""
    for node in ast.walk(tree):
        if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)):
            yield node.name
        if isinstance(node, (ast.Module, ast.ClassDef)):
            for statement in node.body:
                if isinstance(statement, (ast.Assign, ast.AnnAssign)):
                    targets = statement.targets if isinstance(statement, ast.Assign) else [statement.target]
                    yield from (it.id for it in targets if isinstance(it, ast.Name))
        is_assigned = isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
        if is_assigned and ast.unparse(node.value) in ("self", "cls"):
            yield node.attr


NAMESPACE = re.compile(r"vars\(.*\)|.*\.(__dict__|f_locals|f_globals)|sys\.modules")
LOOK_UPS = {"getattr", "hasattr", "setattr", "delattr", "attrgetter", "import_module"}


def looked_up(node: ast.AST) -> list[ast.expr]:
    """The expressions that `node` takes for the name of an attribute or a module."""
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Name):
        return node.args[:2] if node.func.id in LOOK_UPS else []
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
        namespace, names = node.func.value, node.args[:1]
    elif isinstance(node, ast.Subscript):
        namespace, names = node.value, [node.slice]
    elif isinstance(node, ast.Compare):
        namespace, names = node.comparators[0], [node.left]
    else:
        return []
    return names if NAMESPACE.fullmatch(ast.unparse(namespace)) else []


def foreign_private_names(source: str, ours: set[str]) -> Iterator[str]:
    """The private names that `source` imports from other packages, or uses although they are not in
    `ours`. So it misses another library's attribute that has the name of one of ours."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Attribute):
            names = {node.attr} - ours
        elif isinstance(node, (ast.Import, ast.ImportFrom)) and not getattr(node, "level", 0):
            paths = (f"{getattr(node, 'module', '')}.{it.name}".strip(".").split(".") for it in node.names)
            names = {part for path in paths if path[0] != "redismutex" for part in path}
        else:
            texts = (str(it.value) for it in looked_up(node) if isinstance(it, ast.Constant))
            names = {part for text in texts for part in text.split(".")} - ours
        yield from filter(is_private, names)


DOCUMENTED_BY_PYTHON = {"_exit", "_fields", "_getframe", "_replace", "_thread"}
# The package's own notes on Celery's request.
OURS_ON_OTHER_OBJECTS = {"_mutex_called", "_redismutex_called"}


def test_private_names_of_other_libraries_stand_only_in_borrowed() -> None:
    ours = {name for source in SOURCES.values() for name in defined_names(ast.parse(source))}
    ours |= {part for file in FILES for part in file.with_suffix("").parts}
    found = {
        f"{file} uses {name}"
        for file, source in SOURCES.items()
        if top_module(file) != "_borrowed"
        for name in foreign_private_names(source, ours)
        if name not in DOCUMENTED_BY_PYTHON | OURS_ON_OTHER_OBJECTS
    }
    assert sorted(found) == []


@pytest.mark.parametrize(
    "source",
    [
        "executor._instances",
        "self._instances.clear()",
        "getattr(executor, '_instances', None)",
        "vars(session)['_is_clean'] = hook",
        "'_cache' in backend.__dict__",
        "sys.modules.get('celery._state')",
        "import celery._state",
        "from asgiref.sync import _restore_context",
    ],
)
def test_private_name_is_found_in_every_form(source: str) -> None:
    assert len(list(foreign_private_names(f"{source}\nguard._done", ours={"_done"}))) == 1


#: The files that may look at frames, at the insides of a function or at the order of base classes.
#: Any release of Python or of a library can break those, so this list should only shrink.
MAY_USE_REFLECTION = {
    "_borrowed/asgiref.py": "Only its frames show which call of asgiref a thread runs, and who has refused one.",
    "_borrowed/callers.py": "asgiref and gunicorn do not say whether the caller runs inside their functions.",
    "_borrowed/pool.py": "No thread pool says which call its worker runs.",
    "_borrowed/sqlalchemy.py": "A commit and a flush ask the session the same, and only a commit checks locks.",
    "_frameworks/celery_bypass.py": "A task's body may lock by its own key, which must be known before it runs.",
    "_holding/frames.py": "Only frames tell a `with` statement from a call.",
    "_lock/hooks.py": "A subclass may replace a script or a method, and `getattr` would register the script.",
    "_lock/names.py": "A mixin that comes after our class may define a name that is free in redis-py.",
    "_mutex/typos.py": "A subclass may set any attribute in its own methods, without a warning.",
    "_origins.py": "`isinstance` needs the library, which may be missing or loaded twice.",
    "_redis_py/library.py": "Only a client's globals lead to its exceptions once `sys.modules` has dropped them.",
    "_redis_py/probe.py": "A wrapper of a method may enclose the real client, which a probe must not reach.",
    "_redis_py/wrappers.py": "A wrapper copies the names of its function, and may hide that in its closure.",
    "_runtime/interrupts.py": "Only a traceback tells a time limit or a signal from an ordinary error.",
    "_signatures.py": "Since Python 3.14, reading a signature would evaluate its annotations.",
    "_warn.py": "A warning names the user's line, however deep in the package it is issued.",
}
#: Those of them that read the instructions of a function, or the names and constants in them.
MAY_READ_BYTECODE = {"_frameworks/celery_bypass.py", "_holding/frames.py", "_runtime/interrupts.py"}
#: It asks only to name the version in a message.
MAY_READ_VERSIONS = {"_borrowed/base.py"}

REFLECTION = re.compile(
    r"_getframe|currentframe|getouterframes|inspect\.stack|(walk|extract)_(stack|tb)|dis|opcode"
    r"|f_(back|code|globals|locals|lasti|lineno)|tb_(frame|lasti)|(gi|cr|ag)_(frame|code)|co_[a-z]+"
    r"|__(code|globals|closure|defaults|kwdefaults|mro|bases?)__|getclosurevars|mro|getmro"
)
BYTECODE = re.compile(r"dis|opcode|co_(code|names|consts)")
VERSION = re.compile(r"VERSION|__version(_info)?__|version_info|get_version|metadata\.version")
OUR_VERSIONS = {"sys.version_info", "_core.__version__"}


def names_in(source: str) -> Iterator[str]:
    """The attributes that `source` uses, also as texts, and what it imports from other packages."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Attribute) and ast.unparse(node) not in OUR_VERSIONS:
            yield node.attr
            yield f"{getattr(node.value, 'id', getattr(node.value, 'attr', ''))}.{node.attr}"
        elif isinstance(node, ast.Import):
            yield from (it.name for it in node.names)
        elif isinstance(node, ast.ImportFrom) and not node.level:
            module = str(node.module).rpartition(".")[2]
            yield module
            yield from (name for it in node.names for name in (it.name, f"{module}.{it.name}"))
        else:
            texts = (str(it.value) for it in looked_up(node) if isinstance(it, ast.Constant))
            yield from (part for text in texts for part in text.split("."))


@cache
def names_by_file() -> dict[str, set[str]]:
    return {file.as_posix(): set(names_in(source)) for file, source in SOURCES.items()}


def files_that_use(pattern: re.Pattern[str]) -> set[str]:
    return {file for file, names in names_by_file().items() if any(map(pattern.fullmatch, names))}


def test_only_the_listed_files_use_reflection() -> None:
    assert files_that_use(REFLECTION) == set(MAY_USE_REFLECTION)


def test_only_the_listed_files_read_bytecode() -> None:
    assert files_that_use(BYTECODE) == MAY_READ_BYTECODE


def test_no_behaviour_depends_on_the_version_of_a_library() -> None:
    assert files_that_use(VERSION) == MAY_READ_VERSIONS


@pytest.mark.parametrize(
    ("pattern", "source"),
    [
        (REFLECTION, "sys._getframe(1)"),
        (REFLECTION, "from inspect import stack"),
        (REFLECTION, "error.__traceback__.tb_frame"),
        (REFLECTION, "getattr(function, '__globals__', {})"),
        (REFLECTION, "attrgetter('__class__.__mro__')"),
        (BYTECODE, "import dis"),
        (BYTECODE, "from dis import get_instructions"),
        (BYTECODE, "function.__code__.co_names"),
        (VERSION, "sys.modules['django'].VERSION"),
        (VERSION, "from redis import __version__"),
        (VERSION, "from importlib.metadata import version"),
        (VERSION, "importlib.metadata.version('redis')"),
    ],
)
def test_reflection_is_found_in_every_form(pattern: re.Pattern[str], source: str) -> None:
    assert any(map(pattern.fullmatch, names_in(source)))
