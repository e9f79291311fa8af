"""Tells which library a class or a function comes from, without importing that library.

Prefer `isinstance`. These questions are for a library that may be missing, or of which a process
has two copies. A class counts among its own bases, and the nearest base comes first.
"""

from __future__ import annotations

from collections.abc import Container
from typing import Any, Callable, Optional

#: The module that defines a class, and the name of that class.
ClassName = tuple[str, str]


def qualified_name(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"


def package_of(kind: type) -> str:
    """The top-level package that defines `kind`."""
    return str(kind.__module__).partition(".")[0]


def defining_module(function: object) -> str:
    """The module in which `function` was written, or empty for anything but a function or a method.
    Unlike `__module__`, this is not copied to a wrapper by `functools.wraps`."""
    return str(getattr(function, "__globals__", {}).get("__name__") or "")


def base_from(kind: type, packages: Container[str]) -> Optional[type]:
    """The nearest base of `kind` that one of these top-level packages defines."""
    for base in kind.__mro__:
        if str(base.__module__).partition(".")[0] in packages:
            return base
    return None


def base_named(kind: type, names: Container[ClassName]) -> Optional[type]:
    """The nearest base of `kind` that has one of these names."""
    for base in kind.__mro__:
        if (base.__module__, base.__name__) in names:
            return base
    return None


def base_where(kind: type, matches: Callable[[type], object]) -> Optional[type]:
    """The nearest base of `kind` that `matches`, where neither a package nor a name says which."""
    return next(filter(matches, kind.__mro__), None)


def base_names(kind: type) -> list[str]:
    """The names of the bases of `kind`, without their modules."""
    return [base.__name__ for base in kind.__mro__]


def base_modules(kind: type) -> list[str]:
    """The modules that define the bases of `kind`."""
    return [base.__module__ for base in kind.__mro__]


def definitions_of(kind: type, name: str) -> list[Any]:
    """Each member `name` in the bases of `kind`, including those that are overridden."""
    return [vars(base)[name] for base in kind.__mro__ if name in vars(base)]


def members_of(kind: type, beyond: type = object) -> list[tuple[str, Any]]:
    """The names and members in the bases of `kind`, including those that are overridden. It leaves
    out the bases of `beyond`."""
    return [item for base in kind.__mro__ if base not in beyond.__mro__ for item in list(vars(base).items())]
