"""Bodies that would run after the lock of their function is released.

Knows what a function can return without having done its work. Must not know what a lock is.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
from typing import Any, Optional


def late_function(function: Any) -> Optional[str]:
    """Why a call of `function` only begins its work; `None`: as far as can be seen, it does it."""
    function = inspect.unwrap(function, stop=lambda one: not _is_context_manager(one))
    if _is(inspect.isgeneratorfunction, function) or _is(inspect.isasyncgenfunction, function):
        return "is a generator"
    return None


def is_coroutine_function(function: Any) -> bool:
    if _is(inspect.iscoroutinefunction, function):
        return True
    # As Django's asynchronous views are marked before Python 3.12.
    return sys.version_info < (3, 12) and asyncio.iscoroutinefunction(function)


def late_result(result: Any) -> Optional[str]:
    """What it is that does its work later; `None`: nothing of the kind. Refused, it does
    nothing."""
    kind = type(result)
    if inspect.iscoroutine(result):
        # Else Python warns that nobody has awaited it.
        result.close()
        return "a coroutine"
    if inspect.isgenerator(result) or inspect.isasyncgen(result) or kind in (map, filter):
        return f"a {kind.__name__}"
    if kind.__module__ == "contextlib" and hasattr(result, "gen"):
        return "a context manager"
    if callable(getattr(kind, "add_done_callback", None)):
        # A task, or a future of a thread.
        if result.done():
            return None
        result.cancel()
        return f"a {kind.__name__} that is not done"
    if inspect.isawaitable(result):
        return f"an awaitable {kind.__name__}"
    return f"a {kind.__name__} that is written later" if _is_streamed(result) else None


def _is_streamed(response: Any) -> bool:
    """Whether its body is made while it is sent. A file is there already."""
    of_django = getattr(response, "streaming", None) is True and getattr(response, "file_to_stream", None) is None
    of_flask = getattr(response, "is_streamed", None) is True and not response.direct_passthrough
    # Of Starlette's, hence FastAPI's, only the StreamingResponse has one.
    return of_django or of_flask or "body_iterator" in getattr(response, "__dict__", ())


def _is_context_manager(function: Any) -> bool:
    """Whether it was made by `contextlib`; another decorator may well use up the generator that it
    wraps."""
    return getattr(function, "__globals__", {}).get("__name__") == "contextlib"


def _is(kind: Any, function: Any) -> bool:
    """Whether it is of that kind, or an object that is called like one."""
    return bool(kind(function) or kind(type(function).__call__))
