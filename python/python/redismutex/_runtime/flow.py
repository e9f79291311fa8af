"""Identifies the running thread, asyncio task or thread pool call."""

from __future__ import annotations

import sys
import weakref
from contextvars import ContextVar
from types import FrameType
from typing import Any, Callable, Optional

from .threads import thread_id


class ControlFlow:
    """A sequential flow of control: a thread, an asyncio task, or one call in a pool's thread.

    Calls in a pool count separately, because a web framework may start a second request in a
    thread while the first is suspended and holds a lock. Each call has its own context."""

    __slots__ = ("_task", "_thread_id")

    def __init__(self) -> None:
        self._thread_id = thread_id()
        self._task = _task()

    def is_here(self) -> bool:
        return self._thread_id == thread_id() and self._task == _task()


def _task() -> Optional[weakref.ref[Any]]:
    """The running task, as a weak reference because the task's context owns the `ControlFlow`."""
    # Look asyncio up instead of importing it: if it is not loaded, there are no tasks.
    running_loop = getattr(sys.modules.get("asyncio.events"), "_get_running_loop", None)
    # Without a running loop `current_task` raises, which is slow.
    if running_loop is None or running_loop() is None:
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


# The functions of pools that run a caller's function, by name and module. Each frame of these
# runs one call.
_CALL_RUNNERS = {("run", "concurrent.futures.thread"), ("__run_task", "gevent.threadpool")}
# These run one call after another, so the frame of the called function stands for the call.
_CALL_LOOPS = {
    *((name, "multiprocessing.pool") for name in ("worker", "mapstar", "starmapstar")),
    *((name, "concurrent.futures.process") for name in ("_process_worker", "_process_chunk", "<listcomp>")),
    ("_worker", "concurrent.futures.thread"),
    ("tworker", "eventlet.tpool"),
}
_POOL_FUNCTIONS = {name for name, _ in _CALL_RUNNERS | _CALL_LOOPS}


def lock_owner() -> object:
    """A value that is equal only within one task, thread or pool call. A pool's worker goes on to
    serve other callers in the same context, and they must not inherit a reentrant lock."""
    flow = this_flow()
    return flow, None if flow._task is not None else _pool_call()


def _pool_call() -> object:
    called = sys._getframe(1)
    while (frame := called.f_back) is not None:
        if frame.f_code.co_name in _POOL_FUNCTIONS:
            function = frame.f_code.co_name, frame.f_globals.get("__name__")
            if function in _CALL_RUNNERS:
                # `f_lasti` tells the call from its future's callbacks, which the same frame runs.
                return _mark_of(frame), frame.f_lasti
            if function in _CALL_LOOPS:
                return _mark_of(called)
        called = frame
    return None


def _mark_of(frame: FrameType) -> object:
    """An object that stands for `frame`. The frame's `id` is reused by the next call, and a
    reference to the frame would keep its dropped guards alive."""
    return frame.f_locals.setdefault("<redismutex call>", object())


def pool_call_end(caller: Optional[FrameType]) -> Callable[[], bool]:
    """Returns a predicate for whether the thread pool call that runs `caller` has ended. Outside a
    pool, the predicate is always false."""
    if caller is not None and caller.f_globals.get("__name__", "").partition(".")[0] in ("anyio", "trio"):
        # A worker of anyio or trio called `acquire_lock` directly, so its call ends on return.
        return lambda: True
    while caller is not None:
        if caller.f_code.co_name == "run" and _is_work_item(caller):
            # A weak reference, because the future's result may be the lock. The pool keeps the
            # future until it is done.
            reference = weakref.ref(caller.f_locals["self"].future)
            return lambda: (future := reference()) is None or future.done()
        caller = caller.f_back
    return lambda: False


def _is_work_item(frame: FrameType) -> bool:
    """Uses the frame's own globals, because `sys.modules` may have dropped the pool's module."""
    names = frame.f_globals
    return names.get("__name__") == "concurrent.futures.thread" and frame.f_code is names["_WorkItem"].run.__code__
