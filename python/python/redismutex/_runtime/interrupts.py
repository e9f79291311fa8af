"""Tells the caller's time limit from an error of the code that it has interrupted.

A time limit can arrive at any line, and those of Celery and RQ are ordinary `Exception`s. So code
that tolerates any `Exception` in a caller's thread calls `raise_if_interrupt` first.
"""

from __future__ import annotations

import inspect
from opcode import opmap
from types import FrameType, FunctionType, TracebackType
from typing import Optional

from .._origins import base_modules

_RAISE = bytes([opmap["RAISE_VARARGS"]])


def raise_if_interrupt(error: Exception) -> None:
    """Raises `error` if a signal handler or another thread has caused it. If a library has turned
    such an exception into `error`, as redis-py does with `TimeoutError`, raises the original."""
    interrupt = error if _was_set_by_thread(error) else _original_interrupt(error)
    try:
        if interrupt is not None and not _is_error_of_client(interrupt):
            raise interrupt
    finally:
        # A cycle through the traceback would keep the caller's guard, and so its lock.
        del error, interrupt


class ignoring_errors:
    """Like `contextlib.suppress(Exception)`, but lets an interrupt through."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: Optional[BaseException], trace: object) -> bool:
        if not isinstance(error, Exception):
            return False
        try:
            raise_if_interrupt(error)
        finally:
            del error, trace
        return True


def _is_error_of_client(error: BaseException) -> bool:
    """A client may enforce its own timeout by a signal or a timer, which is then an outage."""
    return not {"redis.exceptions", "valkey.exceptions"}.isdisjoint(base_modules(type(error)))


def _original_interrupt(error: BaseException) -> Optional[BaseException]:
    frames = [entry.tb_frame for entry in _entries(error)]
    replaced = error.__context__
    # An exception that was caught further up is one that the caller is handling already.
    caught = None if replaced is None else replaced.__traceback__
    if replaced is not None and caught is not None and caught.tb_frame in frames[1:]:
        # One without a message may be an ordinary error from C, such as `queue.Empty`.
        if replaced.args and _was_set_by_thread(replaced):
            return replaced
        original = _original_interrupt(replaced)
        if original is not None:
            return original
    return error if any(map(_is_handler, frames[1:], frames)) else None


def _is_handler(frame: FrameType, caller: FrameType) -> bool:
    """Python passes the frame that a signal has interrupted to the handler."""
    if not frame.f_code.co_flags & inspect.CO_OPTIMIZED:
        # This is the body of a module or a class.
        return False
    names, rest, _, values = inspect.getargvalues(frame)
    arguments = [values.get(name) for name in names]
    if rest is not None and type(values.get(rest)) is tuple:
        arguments += values[rest]
    if isinstance(values, dict):
        # Before Python 3.13, the frame keeps this copy of its variables, even after
        # `frame.clear()`.
        values.clear()
    return any(argument is caller for argument in arguments)


def _was_set_by_thread(error: BaseException) -> bool:
    """`PyThreadState_SetAsyncExc` takes a class, so its exception is made without arguments, and no
    `raise` has led to it. Otherwise, that is true only of an iterator's end and a future's error."""
    entries = _entries(error)
    if isinstance(error, StopIteration) or not entries:
        return False
    code = entries[-1].tb_frame.f_code
    if code.co_flags & inspect.CO_COROUTINE or code.co_code.startswith(_RAISE, entries[-1].tb_lasti):
        return False
    return not error.args or _has_own_message(type(error))


def _has_own_message(kind: type[BaseException]) -> bool:
    """Whether the class gives itself a message, as RQ's `TimerDeathPenalty` makes it do. Code in C
    also raises without a `raise`, but it passes the message to the class."""
    if not isinstance(kind.__init__, FunctionType):
        return False
    with ignoring_errors():
        return any(kind().args)
    return False


def _entries(error: BaseException) -> list[TracebackType]:
    entries = []
    entry = error.__traceback__
    while entry is not None:
        entries.append(entry)
        entry = entry.tb_next
    return entries
