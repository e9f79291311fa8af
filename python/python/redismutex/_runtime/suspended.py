"""Recognizes the result of a function whose body runs later.

The predicates of `inspect` miss the types that Cython compiles. `collections.abc` alone would also
match a user's class with the same methods, whose work may be done already.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Coroutine, Generator
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from typing_extensions import TypeGuard


def is_generator(value: object) -> bool:
    """Whether a generator function, with or without `async`, has returned `value`."""
    if isinstance(value, Generator):
        return hasattr(value.__class__, "gi_running")
    return isinstance(value, AsyncGenerator) and hasattr(value.__class__, "ag_running")


def is_coroutine(value: object) -> TypeGuard[Coroutine[Any, Any, Any]]:
    return isinstance(value, Coroutine) and hasattr(value.__class__, "cr_running")
