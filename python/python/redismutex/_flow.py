"""Identifies the running thread, task or pooled call, and the locks whose `with` blocks it is in."""

from __future__ import annotations

import sys
import weakref
from contextvars import ContextVar
from types import FrameType
from typing import Any, Callable, Optional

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
