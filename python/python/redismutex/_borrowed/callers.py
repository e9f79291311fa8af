"""Walks the stack, for a library that does not say whether the caller runs inside its code."""

from __future__ import annotations

import sys
from types import FrameType


def callers() -> list[FrameType]:
    """The frames above the calling function, the nearest first. Its own would make a reference cycle.
    This is no generator, because the finalizer of one would swallow a signal handler's exception."""
    frames = []
    frame = sys._getframe(1).f_back
    while frame is not None:
        frames.append(frame)
        frame = frame.f_back
    return frames


def is_inside(function: str) -> bool:
    """Whether a function of this name is on the stack."""
    return function in [frame.f_code.co_name for frame in callers()]
