"""Logs a guard that is garbage collected while it holds its lock.

A bare `mutex.acquire(key)` drops its guard before the work. A program that leaves the
release to garbage collection looks the same, so this is one line in a process, and never an error.

`if mutex.try_acquire(key): work()` drops its guard too, and nothing else can be meant. So a guard
from a call that does not wait, or whose truth was tested, leaves its lock to expire. The work then has
one lease, as with a plain lock.

The transport's grant reports the drop, and not the guard. So a reentrant guard that releases nothing
is silent, and no Python code runs when a released guard is freed.
"""

from __future__ import annotations

import contextlib
import logging

from .. import _log
from .._interpreter import once_per_interpreter
from .._keys import Key, Name, quoted
from .threads import after_fork_in_child

_LOGGER = "redismutex.dropped"
_RELEASED = (
    "the lock %s was released because the object that held it was garbage collected, so later code is not protected"
)
_EXPIRES = (
    "the lock %s is left to expire because the object that held it was garbage collected, so later code is "
    "protected only until its lease ends"
)
_HINT = (
    "; hint: keep the result of the acquiring call, and do the work in `with result:` (`async with` in "
    f"asyncio), or call result.release() afterwards. This is logged once, by the logger {_LOGGER}"
)


@once_per_interpreter
def log_dropped_guard(key: Name) -> None:
    """The extension calls this by its name."""
    _log_once(_RELEASED, key)


@once_per_interpreter
def log_expiring_guard(key: Name) -> None:
    """The extension calls this by its name too."""
    _log_once(_EXPIRES, key)


def _log_once(fact: str, key: Key) -> None:
    if not _log.state.has_logged_drop:
        _log.state.has_logged_drop = True
        # Where warnings are errors, a handler's exception in a finalizer would fail the program.
        with contextlib.suppress(Exception):
            logging.getLogger(_LOGGER).warning(fact + _HINT, quoted(key))


@after_fork_in_child
def _forget() -> None:
    _log.state.has_logged_drop = False
