"""The private name of `unittest.mock`, and of its backport `mock`."""

from __future__ import annotations

from .base import PYTHON, Borrowed, Library
from .samples import made_with


def _mock_of(library: Library) -> Borrowed:
    return Borrowed(library, ["_mock_wraps"], cannot="tell a mock from a spy of a client", has=made_with())


#: By the module that defines the mocks.
MOCKS = {"unittest.mock": _mock_of(PYTHON), "mock.mock": _mock_of(Library("mock", "mock"))}


def is_spy(mock: object) -> bool:
    """Whether `mock` was made with `wraps`, and so passes its calls on."""
    for kind in type(mock).__mro__:
        is_base = kind.__name__ == "NonCallableMock" and kind.__module__ in MOCKS
        if is_base and not MOCKS[kind.__module__].is_usable(kind):
            return False
    return getattr(mock, "_mock_wraps", None) is not None
