"""Warnings of a key or a setting that probably does not mean what its author intended."""

from __future__ import annotations

import sys
import warnings


def warn_caller(message: str) -> None:
    """Issues a `UserWarning` at the line that called this package. Python shows each message once
    per line, so `message` must not contain values that change from call to call."""
    frame, level = sys._getframe(), 1
    while frame.f_back is not None and frame.f_globals.get("__name__", "").partition(".")[0] == __package__:
        frame, level = frame.f_back, level + 1
    warnings.warn(message, stacklevel=level)
