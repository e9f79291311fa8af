"""Identifies the running thread, asyncio task or thread pool call."""

from __future__ import annotations

import sys
import weakref
from contextvars import ContextVar
from typing import Any, Optional

from .._borrowed import cpython, pool
from .._borrowed.cpython import GET_RUNNING_LOOP
from .threads import thread_id


class ControlFlow:
    """A sequential flow of control: a thread, an asyncio task, or one call in a pool's thread.

    Calls in a pool count separately, because a web framework may start a second request in a
    thread while the first is suspended and holds a lock. Each call has its own context."""

    __slots__ = ("__weakref__", "_task", "_thread_id")

    def __init__(self) -> None:
        self._thread_id = thread_id()
        self._task = _task()

    def is_here(self) -> bool:
        return self._thread_id == thread_id() and self._task == _task()


def _task() -> Optional[weakref.ref[Any]]:
    """The running task, as a weak reference because the task's context owns the `ControlFlow`."""
    # Look asyncio up instead of importing it: if it is not loaded, there are no tasks.
    events = sys.modules.get("asyncio.events")
    if events is None:
        return None
    running_loop = getattr(events, GET_RUNNING_LOOP, None)
    if running_loop is None:
        cpython.check_running_loop()
        running_loop = cpython.running_loop
    # Without a running loop `current_task` raises, which is slow.
    if running_loop() is None:
        return None
    task = sys.modules["asyncio.tasks"].current_task()
    return None if task is None else weakref.ref(task)


_flow: ContextVar[Optional[ControlFlow]] = ContextVar("redismutex_flow", default=None)


def known_flow() -> Optional[ControlFlow]:
    """The current flow, or `None` if it has never tried to acquire a lock."""
    flow = _flow.get()
    # A new thread or task may inherit a copy of the context, but it is a different flow.
    return flow if flow is not None and flow.is_here() else None


def this_flow() -> ControlFlow:
    flow = known_flow()
    if flow is None:
        flow = ControlFlow()
        _flow.set(flow)
    return flow


def is_inherited(flow: object) -> bool:
    """Whether the caller runs in the context of `flow`, or in a copy such as `to_thread` makes."""
    return _flow.get() is flow


def lock_owner() -> object:
    """A value that is equal only within one task, thread or pool call. A pool's worker goes on to
    serve other callers in the same context, and they must not inherit a reentrant lock."""
    flow = this_flow()
    return flow, None if flow._task is not None else pool.current_call()
