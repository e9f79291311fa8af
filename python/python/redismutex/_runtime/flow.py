"""Identifies the running thread, task or pooled call, and the locks whose `with` blocks it is in."""

from __future__ import annotations

import sys
import weakref
from contextvars import ContextVar
from types import FrameType
from typing import Any, Callable, Optional

from .threads import runner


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


def is_inherited(flow: object) -> bool:
    """Whether this code runs in the context of `flow` or a copy of it, as `to_thread` makes."""
    return _flow.get() is flow


def pool_call_end(caller: Optional[FrameType]) -> Callable[[], bool]:
    """Returns a check of whether the thread pool's call that runs `caller` has ended. It is never
    true outside of a pool."""
    if caller is not None and caller.f_globals.get("__name__", "").partition(".")[0] in ("anyio", "trio"):
        # Their worker thread made the call itself, so nothing follows it.
        return lambda: True
    work_item = getattr(sys.modules.get("concurrent.futures.thread"), "_WorkItem", None)
    while work_item is not None and caller is not None:
        if caller.f_code is work_item.run.__code__:
            # Weakly: its result may be the lock. The pool keeps the future until it is done.
            reference = weakref.ref(caller.f_locals["self"].future)
            return lambda: (future := reference()) is None or future.done()
        caller = caller.f_back
    return lambda: False
