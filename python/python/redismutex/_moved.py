"""The private modules in which releases up to 2.7 defined public classes.

A pickle names a class by its module, as when cloudpickle stores a function that mentions one.
"""

from __future__ import annotations

import sys
from importlib import import_module
from types import ModuleType


class _MovedModule(ModuleType):
    """Looks its classes up only when asked, because `redismutex.aio` is slow to import."""

    def __init__(self, former: str, public: str, classes: list[str]) -> None:
        super().__init__(f"redismutex._mutex.{former}")
        self._public = public
        self._classes = classes

    def __getattr__(self, name: str) -> object:
        if name not in self._classes:
            raise AttributeError(name)
        return getattr(import_module(self._public), name)


def register() -> None:
    for module in (
        _MovedModule("several_keys", "redismutex", ["MultiGuard"]),
        _MovedModule("turns", "redismutex", ["Turns"]),
        _MovedModule("aio_guard", "redismutex.aio", ["Acquisition", "Guard", "Lost", "Turn"]),
        _MovedModule("aio_several_keys", "redismutex.aio", ["MultiGuard"]),
        _MovedModule("aio_turns", "redismutex.aio", ["Turns"]),
    ):
        sys.modules[module.__name__] = module
