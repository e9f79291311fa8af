"""Copies of a library's module in which a private name has changed, as in a later release."""

from __future__ import annotations

import contextlib
import inspect
import re
import sys
import warnings
from collections.abc import Iterator
from importlib import import_module, metadata
from types import ModuleType

import pytest

from redismutex._borrowed.base import Borrowed


def renamed(module: str, name: str) -> ModuleType:
    """A copy of `module` that works as before, but has another word for `name`."""
    original = import_module(module)
    source, count = re.subn(rf"\b{name}\b", f"{name}_renamed", inspect.getsource(original))
    assert count, f"{module} has no {name}"
    copy = ModuleType(module)
    copy.__package__ = original.__package__
    exec(compile(source, f"<{module} without {name}>", "exec"), vars(copy))
    return copy


def message_of(library: str, name: str) -> str:
    """The pattern of a message that names the library, its version and `name`."""
    version = sys.version.split()[0] if library == "Python" else metadata.version(library)
    return re.escape(f"{library} {version} has no '") + rf"[\w.]*{name}[\w.]*'"


@contextlib.contextmanager
def first_use(borrowed: Borrowed) -> Iterator[None]:
    """Makes `borrowed` forget its checks, until the end of the block."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(borrowed, "_complete", set())
        patch.setattr(borrowed, "_has_warned", False)
        yield


@contextlib.contextmanager
def warns_once(borrowed: Borrowed, library: str, name: str) -> Iterator[None]:
    with first_use(borrowed), warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", UserWarning)
        yield
    messages = [str(one.message) for one in caught if one.category is UserWarning]
    assert len(messages) == 1, messages
    assert re.search(message_of(library, name), messages[0]), messages
