"""Learns the sleeps of a user's backoff class without an effect on the program.

The core needs them before a failure, when a backoff must not log, count or sleep. So its methods
run on copies of plain data, and see no other names than those of arithmetic.
"""

from __future__ import annotations

import math
import random
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from types import CellType, FunctionType, MethodType, SimpleNamespace

_BUILTINS = {one.__name__: one for one in (abs, float, int, len, max, min, pow, range, round, sum)}


def sealed_sleeps(backoff: object, failures: Iterable[int]) -> Iterator[float]:
    """Raises if `backoff` needs anything but plain data and arithmetic."""
    members: dict[str, object] = {}
    for owner in (*reversed(type(backoff).__mro__), backoff):
        members.update(vars(owner))
    sealed = SimpleNamespace(**_plain_part(members, members))
    for name, member in members.items():
        if type(member) is FunctionType:
            with suppress(ValueError):
                setattr(sealed, name, MethodType(_sealed_function(member), sealed))
    sealed.reset()
    return map(sealed.compute, failures)


def _sealed_function(function: FunctionType) -> FunctionType:
    code = function.__code__
    names = {**_plain_part(function.__globals__, code.co_names), "__builtins__": _BUILTINS}
    defaults = tuple(map(_plain_copy, function.__defaults__ or ()))
    closure = tuple(CellType(_plain_copy(cell.cell_contents)) for cell in function.__closure__ or ())
    return FunctionType(code, names, None, defaults, closure)


def _plain_part(values: Mapping[str, object], names: Iterable[str]) -> dict[str, object]:
    part = {}
    for name in names:
        with suppress(KeyError, ValueError):
            part[name] = _plain_copy(values[name])
    return part


def _plain_copy(value: object) -> object:
    if value is None or value is math or type(value) in (bool, int, float, str):
        return value
    if value is random:
        # Jitter counts in full, and the program's own sequence of numbers stays as it is.
        return SimpleNamespace(random=lambda: 1.0, uniform=max, randint=max)
    if type(value) is list or type(value) is tuple:
        return type(value)(map(_plain_copy, value))
    raise ValueError("not plain data")
