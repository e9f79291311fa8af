"""What the search for a Django tenant borrows from asgiref, and from the parts of Python that
asgiref builds on. asgiref has no public way to ask in which thread `sync_to_async` would run."""

from __future__ import annotations

import asyncio
import contextvars
import threading
import traceback
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache
from typing import Callable, Optional, TypeVar

from asgiref import sync
from asgiref.sync import SyncToAsync

from ..errors import MutexConfigError
from .base import PYTHON, Borrowed, Library
from .callers import callers

T = TypeVar("T")

ASGIREF = Library("asgiref", "asgiref")

_CANNOT = "find the tenant of async code"
_REMEDY = "lock in a plain function, and call that through sync_to_async"
# How asgiref refuses a task that has outlived its `async_to_sync` or its `ThreadSensitiveContext`.
_THREAD_IS_GONE = ("already quit", "has exited")

SYNC_TO_ASYNC = Borrowed(
    ASGIREF,
    [
        "deadlock_context",
        "single_thread_executor",
        "thread_sensitive_context",
        "thread_handler",
        "_thread_sensitive",
    ],
    cannot=_CANNOT,
    remedy=_REMEDY,
)
REQUEST_CONTEXT = Borrowed(ASGIREF, ["token"], cannot=_CANNOT, remedy=_REMEDY)
SYNC_MODULE = Borrowed(ASGIREF, ["_restore_context"], cannot=_CANNOT, remedy=_REMEDY)
ASYNCIO = Borrowed(PYTHON, ["_set_running_loop"], cannot=_CANNOT, remedy=_REMEDY)
SHARED_EXECUTOR = Borrowed(
    PYTHON,
    ["_threads"],
    cannot="avoid starting asgiref's shared thread, for which a forked child would wait for ever",
    remedy="fork before the first lock in async code",
)


@cache
def require() -> None:
    """Comes before every other function of this module."""
    SYNC_TO_ASYNC.require(SyncToAsync(lambda: None))
    REQUEST_CONTEXT.require(sync.ThreadSensitiveContext())  # type: ignore[no-untyped-call, unused-ignore]
    SYNC_MODULE.require(sync)
    ASYNCIO.require(asyncio)


@contextmanager
def shared_thread_refused() -> Iterator[None]:
    """In this block, `sync_to_async` raises instead of using the shared thread."""
    was_set = SyncToAsync.deadlock_context.get(False)
    SyncToAsync.deadlock_context.set(True)
    try:
        yield
    finally:
        SyncToAsync.deadlock_context.set(was_set)


def is_refusal_of_shared_thread(error: RuntimeError) -> bool:
    return "would deadlock" in str(error)


def is_refusal_of_own_thread(error: RuntimeError) -> bool:
    return "from its own thread" in str(error)


def require_thread_is_gone(error: RuntimeError) -> None:
    """For an error other than the two refusals above. If asgiref raised it in unknown words,
    it may be one of them after all, and a lock that went on would lack its tenant."""
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    is_from_asgiref = frames[-1].f_globals.get("__package__") == ASGIREF.module
    if is_from_asgiref and not any(words in str(error) for words in _THREAD_IS_GONE):
        raise MutexConfigError(
            f"redismutex cannot {_CANNOT}, because asgiref {ASGIREF.version()} refuses a call in unknown words, "
            f"{str(error)!r}: upgrade redismutex, or go back to an earlier asgiref, or {_REMEDY}"
        ) from error


def shared_threads() -> Optional[set[threading.Thread]]:
    """The threads that the shared executor has started, or `None` if it does not show them."""
    executor = SyncToAsync.single_thread_executor
    # A program may have put an executor of another kind there.
    if type(executor) is ThreadPoolExecutor and not SHARED_EXECUTOR.is_usable(executor):
        return None
    threads = getattr(executor, "_threads", None)
    return threads.copy() if isinstance(threads, set) else None


def has_request_ended() -> bool:
    """At the end of a request asgiref uses its token. Only recent versions also drop it."""
    context = SyncToAsync.thread_sensitive_context.get(None)
    if context is None:
        return False
    return context.token is None or repr(context.token).startswith("<Token used")


def is_sync_thread() -> bool:
    """Whether the caller runs inside a thread-sensitive `sync_to_async`. asgiref's thread-local
    state cannot tell, because it outlasts the call."""
    for frame in callers():
        if frame.f_code.co_name == "thread_handler" and isinstance(call := frame.f_locals.get("self"), SyncToAsync):
            return bool(call._thread_sensitive)
    return False


def reveal_inherited_locals() -> None:
    """Recent asgiref hides a `Local` that the task has inherited from another thread, as through
    `run_coroutine_threadsafe`, until the first `sync_to_async`. This does what that call would."""
    sync._restore_context(contextvars.copy_context())


def call_without_loop(function: Callable[[], T]) -> T:
    """asgiref hides the connections of a thread while it sees a running loop there."""
    loop = asyncio.get_running_loop()
    try:
        asyncio._set_running_loop(None)
        return function()
    finally:
        asyncio._set_running_loop(loop)
