"""What happens to a release that fails when a `with` block ends: the block's own error comes
first."""

from __future__ import annotations

import sys
import weakref
from contextvars import ContextVar
from types import FrameType
from typing import Any, Optional

from ._keys import Key, Name, as_bytes
from ._log import logger
from ._runtime.flow import Flow
from .errors import LockLost, MutexError, MutexLockError, _SelfWaitError

# CO_GENERATOR and CO_ASYNC_GENERATOR of `inspect`, which is slow to import.
_GENERATOR_FLAGS = 0x20 | 0x200
_ENTER_METHODS = frozenset({"__enter__", "__aenter__"})
_ENTER_FUNCTIONS = _ENTER_METHODS | {"enter", "_enter"}


def _is_with_statement(frame: FrameType) -> bool:
    """Whether the block that `frame` enters is a `with` statement's. `ExitStack` and other code
    that calls `__enter__` by name may leave the exit to another thread or task."""
    while frame.f_back is not None:
        is_generator = frame.f_code.co_flags & _GENERATOR_FLAGS
        is_context_manager = is_generator and frame.f_back.f_code.co_name in _ENTER_METHODS
        if frame.f_code.co_name not in _ENTER_FUNCTIONS and not is_context_manager:
            break
        frame = frame.f_back
    return _ENTER_METHODS.isdisjoint(frame.f_code.co_names)


# The guards are weakly referenced: one that is thrown away must still be released.
_blocks: ContextVar[tuple[tuple[Flow, weakref.ref[Any]], ...]] = ContextVar("redismutex_blocks", default=())


def enter_block(guard: Any) -> None:
    """Records that the running flow has entered a `with` block of `guard`."""
    if not _is_with_statement(sys._getframe(1)):
        return
    unreleased = [block for block in _blocks.get() if not getattr(block[1](), "_done", True)]
    _blocks.set((*unreleased, (Flow(), weakref.ref(guard))))


def enclosing_tokens(name: Name) -> list[str]:
    """The owner tokens of the locks called `name` whose blocks the running flow is in.

    They may be locks on other servers: the caller compares them with the holder's token."""
    tokens = []
    for flow, reference in _blocks.get():
        guard = reference()
        if guard is not None and not guard._done and flow.is_here() and as_bytes(guard.key) == as_bytes(name):
            tokens.append(guard.value)
    return tokens


def self_wait_error(key: Key, waits: bool) -> MutexLockError:
    """The error of an acquisition whose own thread or task holds the lock."""
    message = (
        f"{key!r} is held by this thread or task already, which would wait for itself: the lock is not "
        "reentrant, so acquire it once, outside of the recursive or nested call"
    )
    return _SelfWaitError(message, key) if waits else MutexLockError(message, key)


def after_block(error: Optional[BaseException], failure: MutexError, on_lost: str) -> None:
    """Raises `failure`, by which the release at the end of a block ended, unless it is only to be
    logged. `error`: what the block raised."""
    if error is not None:
        logger.warning("the lock could not be released after an error: %s", failure)
        if hasattr(error, "add_note"):
            error.add_note(f"and the lock could not be released: {failure}")
    elif on_lost != "log" or not isinstance(failure, LockLost):
        # A loss is in the log already.
        raise failure
