"""Guards, mutexes and grants have their types, because mypy checks nothing that is done with `Any`."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator

import pytest

from support.host import ROOT

PACKAGE = ROOT / "python/python/redismutex"
# Also with a prefix, as in `_guard` and `kept_guards`. But `mutex_key` is a key.
OWN_OBJECT = re.compile(r"(?:^|_)(?:guards?|mutex(?:es)?|grants?)_*$")
# `Any`, except as the type of a mapping's keys, which are not the objects that it holds.
ANY = re.compile(r"(?<!dict\[)(?<!Mapping\[)(?<!Dictionary\[)\bAny\b")


def untyped(source: str) -> Iterator[str]:
    """The line and the name of each parameter, attribute or variable that hides one in `Any`."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.arg) and node.annotation is not None:
            name = node.arg
        elif isinstance(node, ast.AnnAssign):
            name = ast.unparse(node.target).rpartition(".")[2]
        else:
            continue
        if OWN_OBJECT.search(name) and ANY.search(ast.unparse(node.annotation)):
            yield f"{node.lineno}: {name}"


def test_no_guard_mutex_or_grant_is_any() -> None:
    files = [file for file in PACKAGE.rglob("*") if file.suffix in (".py", ".pyi")]
    assert files
    found = [f"{file.relative_to(PACKAGE)}:{it}" for file in files for it in untyped(file.read_text("utf-8"))]
    assert not found, "use a type of _types.py, _guards/kinds.py or _mutex/inner.py for:\n" + "\n".join(found)


@pytest.mark.parametrize(
    "source",
    [
        "def release(guard: Any): ...",
        "def enter(*guards: typing.Any): ...",
        "async def ask(*, mutex: 'Optional[Any]' = None): ...",
        "self._mutexes: dict[str, Any] = {}",
        "class Hold:\n    first_grant: Any",
    ],
)
def test_any_is_found_in_every_form(source: str) -> None:
    assert len(list(untyped(source))) == 1


def test_other_names_and_types_pass() -> None:
    assert not list(untyped("def acquire(mutex: AnyMutex, mutex_key: Any, safeguard: Any, guard): ..."))
    assert not list(untyped("guards: Mapping[Any, Holding]"))
