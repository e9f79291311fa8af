"""Tells one call in a thread or process pool from the next.

A pool's worker serves one caller after another, in the same thread and context. Two rules need to
know where a call ends:

- A call must not re-enter the reentrant lock of an earlier call (`current_call`).
- Another thread may release the lock of `acquire_lock` once its call has ended (`pool_call_end`).

No pool says which call it runs. So both look on the stack for the private functions of its worker.
"""

from __future__ import annotations

import sys
import weakref
from collections.abc import Sequence
from types import FrameType, SimpleNamespace
from typing import Any, Callable

from .base import PYTHON, Borrowed, Library, has_attribute
from .cpython import THREAD_POOL_MODULE
from .eventlet import EVENTLET
from .gevent import GEVENT


class Worker:
    """The functions from which the worker of one kind of pool calls the user's function.

    Args:
        library: The library of the pool.
        runners: The paths of the functions that are entered anew for each call.
        loops: The paths of the functions that make one call after another.
    """

    def __init__(self, library: Library, runners: Sequence[str] = (), loops: Sequence[str] = ()) -> None:
        self.borrowed = Borrowed(
            library,
            [*runners, *loops],
            cannot="keep a call in this pool from re-entering the lock of an earlier call",
            remedy="do without reentrant=True in the pool",
        )
        self.runners = frozenset(map(_frame_name, runners))
        self.loops = frozenset(map(_frame_name, loops))
        self.is_checked = False


def _frame_name(path: str) -> str:
    """The name that a function has on the stack. For `_Class._Class__run`, that is `__run`."""
    owner, _, name = path.rpartition(".")
    return name.removeprefix(f"_{owner.lstrip('_')}") if "__" in name else name


#: The workers by their module, so that a module whose function is renamed is still noticed.
WORKERS = {
    THREAD_POOL_MODULE: Worker(PYTHON, runners=["_WorkItem.run"], loops=["_worker"]),
    "concurrent.futures.process": Worker(PYTHON, loops=["_process_worker", "_process_chunk"]),
    "multiprocessing.pool": Worker(PYTHON, loops=["worker", "mapstar", "starmapstar"]),
    "gevent.threadpool": Worker(GEVENT, runners=["_WorkerGreenlet._WorkerGreenlet__run_task"]),
    "eventlet.tpool": Worker(EVENTLET, loops=["tworker"]),
}
# Before Python 3.12, the list comprehension in `_process_chunk` has a frame of its own.
WORKERS["concurrent.futures.process"].loops |= {"<listcomp>"}


def _thread_pool_has(module: object, name: str) -> bool:
    # Only an item has its `future`, so `_future_of` looks for that.
    return name == "_WorkItem.future" or has_attribute(module, name)


WORK_ITEM = Borrowed(
    PYTHON,
    ["_WorkItem.run", "_WorkItem.future"],
    cannot="let release_lock() end the lock of a finished call in a thread pool",
    remedy="release the object that acquire_lock() returns",
    has=_thread_pool_has,
)


def current_call() -> object:
    """A value that is equal only within one call of a pool. `None` outside a pool."""
    # Each reentrant lock comes here, and `callers` would cost a call for each frame.
    called = sys._getframe(1)
    while (frame := called.f_back) is not None:
        worker = WORKERS.get(frame.f_globals.get("__name__", ""))
        if worker is not None:
            if not worker.is_checked:
                worker.borrowed.require(_module_of(frame))
                worker.is_checked = True
            if frame.f_code.co_name in worker.runners:
                # `f_lasti` tells the call from its future's callbacks, which the same frame runs.
                return _mark_of(frame), frame.f_lasti
            if frame.f_code.co_name in worker.loops:
                # The frame of the called function stands for the call.
                return _mark_of(called)
        called = frame
    return None


def _mark_of(frame: FrameType) -> object:
    """An object that stands for `frame`. The frame's `id` is reused by the next call, and a
    reference to the frame would keep its dropped guards alive."""
    return frame.f_locals.setdefault("<redismutex call>", object())


def pool_call_end() -> Callable[[], bool]:
    """For `acquire_lock`: a predicate for whether the thread pool call that runs it has ended.
    Outside a pool, the predicate is always false."""
    frame = sys._getframe(1).f_back
    if frame is not None and frame.f_globals.get("__name__", "").partition(".")[0] in ("anyio", "trio"):
        # A worker of anyio or trio called `acquire_lock` directly, so its call ends on return.
        return lambda: True
    while frame is not None:
        if frame.f_globals.get("__name__") == THREAD_POOL_MODULE and (running := _future_of(frame)):
            # A weak reference, because the future's result may be the lock. The pool keeps the
            # future until it is done.
            reference = weakref.ref(running)
            return lambda: (future := reference()) is None or future.done()
        frame = frame.f_back
    return lambda: False


def _future_of(frame: FrameType) -> Any:
    """The future of the call that `frame` of `THREAD_POOL_MODULE` runs. `None` if it runs no call."""
    run = getattr(frame.f_globals.get("_WorkItem"), "run", None)
    if run is None:
        WORK_ITEM.is_usable(_module_of(frame))
        return None
    code = frame.f_code
    if code is not getattr(run, "__code__", None):
        return None
    item = frame.f_locals[code.co_varnames[0]]
    future = getattr(item, "future", None)
    if future is None:
        WORK_ITEM.warn_once("_WorkItem.future")
    return future


def _module_of(frame: FrameType) -> object:
    """The frame's own globals, because `sys.modules` may have dropped their module."""
    return SimpleNamespace(**frame.f_globals)
