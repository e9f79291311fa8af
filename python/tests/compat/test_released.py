"""The public names and signatures of the last release stay (compat/README.md)."""

import importlib
import inspect
import os
import pkgutil
import sys

import redismutex
from support.host import ROOT

PROTOCOLS = {"__call__", "__enter__", "__exit__", "__aenter__", "__aexit__", "__await__", "__bool__"}
REQUIRES = " requires "


def is_ours(value):
    return getattr(value, "__module__", "").startswith("redismutex")


def signature_facts(path, function):
    try:
        parameters = inspect.signature(function).parameters.values()
    except ValueError:  # A built-in exception's constructor has no signature.
        return
    if inspect.iscoroutinefunction(function):
        yield f"{path} is async"
    required = []
    for position, parameter in enumerate(it for it in parameters if it.name != "self"):
        name, kind, default = parameter.name, parameter.kind, parameter.default
        if kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
            yield f"{path} takes {kind.description} arguments"
            continue
        if kind != parameter.KEYWORD_ONLY:
            yield f"{path} takes {name} at {position}"
        if kind != parameter.POSITIONAL_ONLY:
            yield f"{path} takes {name}="
        if default is parameter.empty:
            required.append(name)
        elif isinstance(default, (int, float, str, type(None))):
            yield f"{path} defaults to {name}={default!r}"
    yield f"{path}{REQUIRES}({' '.join(required)})"


def class_facts(path, cls):
    for base in cls.__mro__[1:-1]:
        if not is_ours(base) or base.__name__ in getattr(
            sys.modules[base.__module__], "__all__", redismutex.__all__
        ):
            yield f"{path} is a {base.__name__}"
    for base in filter(is_ours, cls.__mro__):
        for name in {*vars(base), *getattr(base, "__annotations__", ())}:
            if not name.startswith("_") or name in PROTOCOLS:
                yield f"{path}.{name}"
                if not name.startswith("_") and inspect.isroutine(getattr(cls, name, None)):
                    yield from signature_facts(f"{path}.{name}", getattr(cls, name))


def interface():
    modules = [it.name for it in pkgutil.iter_modules(redismutex.__path__, "redismutex.") if "._" not in it.name]
    described = {}
    for module in map(importlib.import_module, ["redismutex", *modules]):
        defined = [it for it, value in vars(module).items() if getattr(value, "__module__", "") == module.__name__]
        for name in getattr(module, "__all__", [it for it in defined if not it.startswith("_")]):
            path, value = f"{module.__name__}.{name}", getattr(module, name)
            yield path
            if not (inspect.isclass(value) or inspect.isfunction(value)):
                continue
            if described.setdefault(value, path) != path:
                yield f"{path} is {described[value]}"
                continue
            yield from signature_facts(path, value)
            if inspect.isclass(value):
                yield from class_facts(path, value)


def test_the_released_interface_stays():
    facts = set(interface())
    required = {
        path: set(names[1:-1].split()) for path, _, names in (it.partition(REQUIRES) for it in facts) if names
    }

    def holds(fact):
        path, _, names = fact.partition(REQUIRES)
        return fact in facts or (names and path in required and required[path] <= set(names[1:-1].split()))

    record = ROOT / "compat/python.txt"
    if "REDISMUTEX_RECORD" in os.environ:
        record.write_text("".join(f"{fact}\n" for fact in sorted(facts)))
    recorded = record.read_text().splitlines()
    assert recorded
    assert [fact for fact in recorded if not holds(fact)] == []
