"""Warns of an assignment to a mutex that looks like a setting and has no effect."""

from __future__ import annotations

import sys
import warnings
from types import FrameType
from typing import Optional

from .._settings import SETTINGS, Settings
from .._types import ShareOptions

_MISSPELLABLE = [name for name in SETTINGS if name not in ("transport", *ShareOptions._fields)]
# The lowest difflib ratio that counts as a typo: one wrong letter in five.
_SIMILARITY = 0.8


def warn_if_ignored(mutex: object, name: str) -> None:
    """Warns if the new attribute `name` resembles a setting, unless a method of the mutex sets it.
    It is no error, because programs may keep their own attributes on a mutex."""
    frame, level = sys._getframe(1), 2
    while frame.f_back is not None and frame.f_code.co_name == "__setattr__":
        frame, level = frame.f_back, level + 1
    problem = None if _is_method_of(frame, mutex) else _problem(name)
    if problem is not None:
        warnings.warn(f"assigning {name!r} has no effect on the mutex: {problem}", stacklevel=level)


def _is_method_of(frame: FrameType, mutex: object) -> bool:
    return frame.f_code.co_varnames[:1] == ("self",) and frame.f_locals.get("self") is mutex


def _problem(name: str) -> Optional[str]:
    if name in ShareOptions._fields:
        # Only the exact names count, because similar ones such as `shard` are common.
        return f"pass {name}= to the constructor, or to acquire"
    from difflib import get_close_matches

    for setting in get_close_matches(name.lower(), _MISSPELLABLE, 1, _SIMILARITY):
        # `labels`, `renewed` and `expiry_ms` are deliberate names, not typos.
        if name == f"{setting}s" or (setting in name and len(name) > len(setting) + 1):
            return None
        return f"did you mean {setting!r}?" if hasattr(Settings, setting) else f"pass {setting}= to the constructor"
    return None
