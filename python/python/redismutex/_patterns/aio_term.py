"""Runs the work of an asyncio leader for one term."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import Optional, TypeVar

from .. import _log
from .._guards.aio_guard import Guard
from .._runtime.exits import exit_code_of

T = TypeVar("T")


async def run_until_lost(guard: Guard, work: Awaitable[T], expiry: float) -> Optional[T]:
    """Runs `work` as a task. After a loss or a cancellation, cancels it and waits for its end.
    Returns `None` if a loss has cancelled it.

    anyio cancels at every turn of the loop, which would cut the work's clean-up short. So a
    repeated cancellation is passed on only when that has taken `expiry` seconds.
    """
    loop = asyncio.get_running_loop()
    task = asyncio.ensure_future(work)
    # If this future is cancelled, then so are all tasks, as at the end of `asyncio.run`.
    bystander: asyncio.Future[None] = loop.create_future()
    witness = loop.create_task(_await(bystander))
    lost = loop.create_task(guard.lost.wait())
    cancellation: Optional[BaseException] = None
    cancelled_at = None
    is_lost = False
    timer = None
    while not task.done():
        if lost.cancelled():
            lost = loop.create_task(guard.lost.wait())
        try:
            # `lost` also ends if the work releases the lock itself.
            await asyncio.wait({task} if lost.done() else {task, lost}, return_when="FIRST_COMPLETED")
        except asyncio.CancelledError as error:
            cancellation = error
            if cancelled_at is None:
                cancelled_at = loop.time()
                if not bystander.cancelled():
                    task.cancel()
            elif loop.time() >= cancelled_at + expiry:
                task.cancel()
            elif timer is None:
                timer = loop.call_at(cancelled_at + expiry, task.cancel)
        if not is_lost and guard.lost.is_set():
            is_lost = True
            cancelled_at = cancelled_at or loop.time()
            task.cancel()
    witness.cancel()
    lost.cancel()
    if timer is not None:
        timer.cancel()
    if cancellation is not None:
        if not task.cancelled() and exit_code_of(failure := task.exception()) != 0:
            _log.logger.error("the leader's work for %r has failed at its shutdown", guard.key, exc_info=failure)
        raise cancellation
    if task.cancelled() and guard.lost.is_set():
        # The guard's block would log an exception as an error of the work.
        guard._guard_inner.log_loss()
        return None
    if task.cancelled():
        # Raised as it is, this would end `lead` as silently as a shutdown.
        raise RuntimeError("the leader's work was cancelled, although `lead` was not")
    return task.result()


async def _await(future: asyncio.Future[None]) -> None:
    await future
