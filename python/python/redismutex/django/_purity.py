"""Proves that a function or a value cannot read a tenant. `False` means only "no proof".

A pure function that is called with constants returns the same in every thread and task. The proof
runs none of the user's code, so it asks `type`: a lazy object would answer `isinstance` itself.
"""

from __future__ import annotations

import dis
import hashlib
from enum import Enum
from functools import lru_cache
from types import BuiltinFunctionType, CodeType, FunctionType, GetSetDescriptorType, ModuleType
from typing import NamedTuple, Optional
from uuid import UUID

PLAIN_TYPES = (str, int, float, bytes, type(None))

_BUILT_INS = {"bytes", "filter", "format", "int", "isinstance", "len", "list", "map", "repr", "str", "tuple"}
# The C modules that define the constructors of `hashlib`.
_HASH_MODULES = {"_hashlib", "_blake2"}
_ENUM_MODULES = {"builtins", "enum", "django.db.models.enums"}
# None of these leads from a constant, a built-in or `hashlib` to an object of the user's.
_ATTRIBUTES = {
    *(name for name in dir(str) + dir(bytes) if not name.startswith("_")),
    *hashlib.algorithms_guaranteed,
    *("digest", "hexdigest", "update"),
    *("name", "value"),
}


class _Names(NamedTuple):
    globals: set[str]
    attributes: set[str]


def is_pure(function: object) -> bool:
    """Resolves the function's names at each call, because a program may rebind them."""
    if type(function) is not FunctionType:
        return False
    if function.__closure__ or function.__defaults__ or function.__kwdefaults__:
        return False
    names = _names_in(function.__code__)
    if names is None or not names.attributes <= _ATTRIBUTES:
        return False
    return all(_is_harmless(_resolve(name, function), names.attributes) for name in names.globals)


@lru_cache
def _names_in(code: CodeType) -> Optional[_Names]:
    """What `code` and the code in it read. `None` if a name has another use, as in an import."""
    names = _Names(set(), set())
    pending = [code]
    while pending:
        code = pending.pop()
        pending += [inner for inner in code.co_consts if type(inner) is CodeType]
        for instruction in dis.get_instructions(code):
            if instruction.opname == "LOAD_GLOBAL":
                names.globals.add(instruction.argval)
            elif instruction.opname in ("LOAD_ATTR", "LOAD_METHOD"):
                names.attributes.add(instruction.argval)
            elif instruction.opcode in dis.hasname:
                return None
    return names


def _resolve(name: str, function: FunctionType) -> object:
    built_ins = function.__globals__.get("__builtins__", {})
    if type(built_ins) is ModuleType:
        built_ins = vars(built_ins)
    return function.__globals__.get(name, built_ins.get(name))


def _is_harmless(value: object, attributes: set[str]) -> bool:
    if value is hashlib:
        # A program may have replaced a constructor.
        return all(_is_harmless_callable(vars(hashlib)[name]) for name in attributes & vars(hashlib).keys())
    return _is_harmless_callable(value)


def _is_harmless_callable(value: object) -> bool:
    if type(value) is BuiltinFunctionType or type(value) is type:
        if value.__module__ == "builtins":
            return value.__name__ in _BUILT_INS
        return value.__module__ in _HASH_MODULES
    return False


def is_constant(value: object) -> bool:
    """A subclass of a plain type does not count, because its methods may read a tenant."""
    if _is_data(value):
        return True
    if not issubclass(type(value), Enum):
        return False
    has_plain_fields = all(_is_data(field) or field is type(value) for field in vars(value).values())
    return has_plain_fields and _has_pure_methods(type(value))


def _is_data(value: object) -> bool:
    if type(value) is tuple:
        return all(map(_is_data, value))
    return type(value) in (*PLAIN_TYPES, bool, UUID)


def _has_pure_methods(enum: type) -> bool:
    """Whether all that the user's classes add to an enum is data or a pure function."""
    assert issubclass(enum, Enum)
    standard = [base for base in enum.__mro__ if base.__module__ in _ENUM_MODULES]
    for base in enum.__mro__:
        if base in standard:
            continue
        for name, value in vars(base).items():
            if name in enum.__members__ or _is_bookkeeping(name, value) or _is_data(value):
                continue
            # The module `enum` copies some methods of the bases into each class.
            is_copy = any(value is getattr(origin, name, None) for origin in standard)
            if not is_copy and not is_pure(value):
                return False
    return True


def _is_bookkeeping(name: str, value: object) -> bool:
    """Python adds `__dict__` and `__weakref__`, and `enum` reserves names like `_member_map_`."""
    is_reserved = name.startswith("_") and name.endswith("_") and not name.startswith("__")
    return is_reserved or type(value) is GetSetDescriptorType
