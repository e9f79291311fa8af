"""The label of a holder that has not set one."""

from __future__ import annotations

import sys
from functools import lru_cache
from pathlib import PurePath

from .. import _core


@lru_cache(maxsize=1)
def default_label(process: int) -> str:
    """`process` is the key of the cache, so that a forked child gets a label of its own."""
    # A file name need not be valid UTF-8.
    return _core.holder_label(_program().encode("utf-8", "replace").decode())


def _program() -> str:
    """The script's name, such as `manage.py`, or `jobs` for `python -m jobs`. Empty in a REPL."""
    path = PurePath((getattr(sys, "argv", None) or [""])[0])
    name = path.parent.name if path.name == "__main__.py" else path.name
    return "" if name == "-c" else name
