"""Exit hooks that wait for pending releases, in children of `multiprocessing` too."""

from __future__ import annotations

import atexit
import sys
from typing import Callable

from .._borrowed import cpython
from .threads import after_fork_in_child

_hooks: list[Callable[[], None]] = []


def at_exit(hook: Callable[[], None]) -> None:
    """Registers `hook`, which must return quickly."""
    _hooks.append(hook)


@atexit.register
def _run_hooks() -> None:
    # The hooks wait for other threads, which no longer run once the interpreter is finalizing.
    if not sys.is_finalizing():
        for hook in _hooks:
            hook()


@after_fork_in_child
def _register_in_child() -> None:
    cpython.call_at_end_of_forked_child(_run_hooks)


if cpython.is_child():
    # This module was first imported inside a `multiprocessing` child.
    cpython.call_at_end_of_child(_run_hooks)
