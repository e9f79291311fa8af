"""Exit hooks that wait for pending releases, in children of `multiprocessing` too."""

from __future__ import annotations

import atexit
import os
import sys
from typing import Callable

Hook = Callable[[], None]


class _ExitHooks:
    """The registered hooks. Each hook must return quickly."""

    def __init__(self) -> None:
        self.hooks: list[Hook] = []

    def run(self) -> None:
        if sys.is_finalizing():
            # The hooks wait for other threads, which would hang during finalization.
            return
        for hook in self.hooks:
            hook()


_exit_hooks = _ExitHooks()
atexit.register(_exit_hooks.run)


def at_exit(hook: Hook) -> None:
    _exit_hooks.hooks.append(hook)


def _at_end_of_child(exit_hooks: _ExitHooks) -> None:
    """Registers the hooks with `multiprocessing`, whose children skip `atexit` before 3.13."""
    sys.modules["multiprocessing.util"].Finalize(None, exit_hooks.run, exitpriority=0)


def _after_fork_in_child() -> None:
    util = sys.modules.get("multiprocessing.util")
    if util is not None:
        # `multiprocessing` resets its finalizers after this fork hook, so register later.
        util.register_after_fork(_exit_hooks, _at_end_of_child)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
_process = sys.modules.get("multiprocessing.process")
if _process is not None and _process.parent_process() is not None and "multiprocessing.util" in sys.modules:
    # This module was first imported inside a `multiprocessing` child.
    _at_end_of_child(_exit_hooks)
