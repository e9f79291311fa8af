"""The private name of `unittest.mock`, and of its backport `mock`."""

from __future__ import annotations

from .._origins import base_named
from .base import PYTHON, Borrowed, Library
from .samples import made_with


def _mock_of(library: Library) -> Borrowed:
    return Borrowed(library, ["_mock_wraps"], cannot="tell a mock from a spy of a client", has=made_with())


#: By the module that defines the mocks.
MOCKS = {"unittest.mock": _mock_of(PYTHON), "mock.mock": _mock_of(Library("mock", "mock"))}
_BASES = {(module, "NonCallableMock") for module in MOCKS}


def is_spy(mock: object) -> bool:
    """Whether `mock` was made with `wraps`, and so passes its calls on."""
    base = base_named(type(mock), _BASES)
    if base is not None and not MOCKS[base.__module__].is_usable(base):
        return False
    return getattr(mock, "_mock_wraps", None) is not None
