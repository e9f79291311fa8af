"""Recognizes the frames in which the worker of a thread or process pool runs a caller's function."""

from __future__ import annotations

from collections.abc import Sequence
from types import FrameType, SimpleNamespace

from .base import Borrowed, Library


class Pool:
    """The private functions of one module with a pool, by their paths in that module.

    Args:
        library: The library of the module.
        runners: The functions of which each frame runs one call.
        loops: The functions that run one call after another.
    """

    def __init__(self, library: Library, runners: Sequence[str] = (), loops: Sequence[str] = ()) -> None:
        self.borrowed = Borrowed(
            library,
            [*runners, *loops],
            cannot="keep a call in this pool from re-entering the lock of an earlier call",
            remedy="do without reentrant=True in the pool",
        )
        #: The names that their frames have.
        self.runners = frozenset(map(_code_name, runners))
        self.loops = frozenset(map(_code_name, loops))
        self.is_checked = False

    def require(self, frame: FrameType) -> None:
        """Raises unless the module of `frame` has all the functions. It uses the frame's own
        globals, because `sys.modules` may have dropped the module."""
        self.borrowed.require(SimpleNamespace(**frame.f_globals))
        self.is_checked = True


def _code_name(path: str) -> str:
    """A class has its method `__run` under the name `_Class__run`."""
    owner, _, name = path.rpartition(".")
    return name.removeprefix(f"_{owner.lstrip('_')}") if "__" in name else name
