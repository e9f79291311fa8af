"""Identifies the running thread, task or pooled call, and the locks whose `with` blocks it is in."""

from __future__ import annotations

import sys
import weakref
from contextvars import ContextVar
from typing import Any, Optional

from ._core_types import Key, Name, as_bytes
from ._threads import runner
from .errors import MutexLockError, _SelfWaitError


class Flow:
    """Code that runs one step after the other: a thread, a task of asyncio, or one call of many in
    a thread of a pool.

    A pool's thread may begin to serve a second request while the first still holds a lock: a
    generator that was entered there is resumed in whatever thread is free. Each such call has a
    context of its own."""

    __slots__ = ("_runner", "_task")

    def __init__(self) -> None:
        self._runner = runner()
        self._task = _task()

    def is_here(self) -> bool:
        return self._runner == runner() and self._task == _task()


def _task() -> Optional[weakref.ref[Any]]:
    """The task that runs here. Weakly: its context has the flow."""
    # A program that has not imported it has no tasks, and need not wait for the import.
    current_task = getattr(sys.modules.get("asyncio.tasks"), "current_task", None)
    try:
        task = current_task and current_task()
    except RuntimeError:
        # No event loop runs in this thread.
        return None
    return None if task is None else weakref.ref(task)


_flow: ContextVar[Optional[Flow]] = ContextVar("redismutex_flow", default=None)


def known_flow() -> Optional[Flow]:
    """The flow that this code belongs to, where it has tried to acquire a lock before."""
    flow = _flow.get()
    # A context is copied to other threads and to new tasks; the flow stays where it is.
    return flow if flow is not None and flow.is_here() else None


def this_flow() -> Flow:
    flow = known_flow()
    if flow is None:
        flow = Flow()
        _flow.set(flow)
    return flow


# The guards are weakly referenced: one that is thrown away must still be released.
_blocks: ContextVar[tuple[tuple[Flow, weakref.ref[Any]], ...]] = ContextVar("redismutex_blocks", default=())


def enter_block(guard: Any) -> None:
    """Records that the running flow has entered a `with` block of `guard`."""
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
