"""Runs code where Django's async API runs it: in the thread that has the request's connections."""

from __future__ import annotations

import asyncio
import sys
from types import FrameType
from typing import Callable, Optional, TypeVar

from asgiref.sync import SyncToAsync, sync_to_async

T = TypeVar("T")


async def call_in_sync_thread(function: Callable[[], T]) -> T:
    """Like `sync_to_async`, but also works in a sync view under ASGI that calls `asyncio.run`."""
    if not _is_sync_thread():
        result: T = await sync_to_async(function)()
        return result
    # This thread would wait for itself. asgiref hides its connections while it sees a running loop.
    loop = asyncio.get_running_loop()
    try:
        asyncio._set_running_loop(None)
        return function()
    finally:
        asyncio._set_running_loop(loop)


def _is_sync_thread() -> bool:
    """Whether the event loop runs inside a thread-sensitive `sync_to_async`. asgiref's thread-local
    state cannot tell, because it outlasts the call."""
    frame: Optional[FrameType] = sys._getframe()
    while frame is not None:
        if frame.f_code.co_name == "thread_handler" and isinstance(call := frame.f_locals.get("self"), SyncToAsync):
            return bool(call._thread_sensitive)
        frame = frame.f_back
    return False
