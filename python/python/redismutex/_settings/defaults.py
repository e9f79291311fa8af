"""Defaults that can be told from an equal value that the user has passed."""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING

from .. import _core
from .._interpreter import once_per_interpreter

# Pickled mutexes pass between releases, and name the module of their defaults.
_PICKLED_MODULE = "redismutex._settings"


@once_per_interpreter
class UnsetInt(int):
    """An `int` default that the user did not set, so checks for conflicting settings skip it."""

    __module__ = _PICKLED_MODULE


@once_per_interpreter
class UnsetFloat(float):
    """The `float` counterpart of `UnsetInt`."""

    __module__ = _PICKLED_MODULE


def is_unset(value: object) -> bool:
    return isinstance(value, (UnsetInt, UnsetFloat))


DEFAULT_BLOCK_TIME = UnsetInt(_core.DEFAULT_BLOCK_TIME)
DEFAULT_DELAY = UnsetFloat(_core.DEFAULT_DELAY)
DEFAULT_EXPIRY = UnsetInt(_core.DEFAULT_EXPIRY)


@once_per_interpreter
class MutexDefault(Enum):
    """Marks an option that a call did not pass, so the setting of the mutex applies."""

    MUTEX_DEFAULT = "that of the mutex"

    # That of `Enum` is written in Python, and each call looks this value up in a cache.
    if not TYPE_CHECKING:
        __hash__ = object.__hash__

    def __repr__(self) -> str:
        return f"<{self.value}>"


MUTEX_DEFAULT = MutexDefault.MUTEX_DEFAULT
