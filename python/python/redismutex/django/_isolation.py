"""Proves that a call of a key function cannot read a tenant. `False` means only "no proof".

The proof is a trial. A copy of the function is called with plain arguments, in a namespace that
gives it only what is the same in every thread and task. If it asks for anything else, it has failed.
The checks ask `type`, because a lazy object would answer `isinstance` itself.
"""

from __future__ import annotations

import builtins
import re
import sys
from collections.abc import Mapping, Sequence
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any, NoReturn
from uuid import UUID

from django.utils.functional import Promise

from .._runtime.interrupts import ignoring_errors

_PLAIN_TYPES = (str, bytes, int, float, bool, type(None), UUID, re.Pattern)
_BUILT_INS = {
    *("bytes", "filter", "format", "int", "isinstance", "issubclass", "len", "list"),
    *("map", "max", "memoryview", "min", "repr", "sorted", "str", "tuple", "type"),
}
# The functions of these modules compute only from their arguments.
_TEXT_MODULES = {"_blake2", "_hashlib", "base64", "binascii", "hashlib", "re", "urllib.parse", "zlib"}


def is_plain(value: object) -> bool:
    """A subclass of a plain type does not count, because its methods may read a tenant."""
    if type(value) is tuple:
        return all(map(is_plain, value))
    return type(value) in _PLAIN_TYPES


def runs_in_isolation(function: object, arguments: Sequence[object]) -> bool:
    """The caller vouches for `arguments`. Each call is a new trial, since a program may rebind names."""
    trial = _Trial()
    with ignoring_errors():
        trial.copy_of(function)(*arguments)
        # The function may have caught the refusal.
        return not trial.has_refused
    return False


class _Trial:
    has_refused = False

    def refuse(self) -> NoReturn:
        self.has_refused = True
        raise LookupError("this may hold a tenant")

    def copy_of(self, function: object) -> FunctionType:
        if type(function) is not FunctionType or function.__closure__ or function.__kwdefaults__:
            self.refuse()
        if not is_plain(function.__defaults__):
            self.refuse()
        return FunctionType(function.__code__, _Globals(self, function.__globals__), None, function.__defaults__)

    def look_up(self, name: str, *namespaces: Mapping[str, object]) -> object:
        """What the copy gets in place of a global name, or of the attribute of a module."""
        value = next((names[name] for names in namespaces if name in names), ...)
        # A variable could hold the latest request's tenant. By convention, capitals are constant.
        if (name.isupper() and is_plain(value)) or _is_harmless_callable(value):
            return value
        return _Module(self, value) if type(value) is ModuleType else self.copy_of(value)

    def import_module(self, name: str, _globals: object, _locals: object, names: object, level: int) -> _Module:
        if level or name not in _TEXT_MODULES or name not in sys.modules:
            self.refuse()
        return _Module(self, sys.modules[name if names else name.partition(".")[0]])


class _Globals(dict[str, object]):
    def __init__(self, trial: _Trial, real: dict[str, Any]) -> None:
        super().__init__(__builtins__={"__import__": trial.import_module})
        built_ins = real.get("__builtins__", builtins)
        self._trial = trial
        self._namespaces = real, vars(built_ins) if type(built_ins) is ModuleType else built_ins

    def __missing__(self, name: str) -> object:
        return self._trial.look_up(name, *self._namespaces)


class _Module:
    def __init__(self, trial: _Trial, real: ModuleType) -> None:
        self.__trial = trial
        self.__real = real

    def __getattr__(self, name: str) -> object:
        return self.__trial.look_up(name, vars(self.__real))


def _is_harmless_callable(value: Any) -> bool:
    if type(value) is FunctionType:
        # `functools.wraps` gives a patch the `__module__` of the original.
        return value.__globals__.get("__name__") in _TEXT_MODULES
    if type(value) not in (BuiltinFunctionType, type):
        return False
    if value.__module__ == "builtins":
        return value.__name__ in _BUILT_INS
    # Django's `smart_str` asks whether its argument is a `Promise`.
    return value.__module__ in _TEXT_MODULES or value is Promise
