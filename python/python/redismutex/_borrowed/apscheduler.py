"""What `start_in_one_process` borrows from APScheduler 3, which has no public way to list a
scheduler's stores and executors, or its running jobs."""

from __future__ import annotations

import asyncio
from contextlib import AbstractContextManager
from functools import partial
from typing import Any, Optional

from apscheduler.executors.asyncio import AsyncIOExecutor
from apscheduler.executors.debug import DebugExecutor
from apscheduler.schedulers.blocking import BlockingScheduler

from .._origins import base_where
from .base import Borrowed, Library

APSCHEDULER = Library("APScheduler", "apscheduler")

_REMEDY = "start the scheduler in one process only"

SCHEDULER = Borrowed(
    APSCHEDULER,
    ["_jobstores", "_jobstores_lock", "_executors"],
    cannot="keep a standby from running jobs",
    remedy=_REMEDY,
)
EXECUTOR = Borrowed(APSCHEDULER, ["_instances"], cannot="keep the lock until running jobs end", remedy=_REMEDY)
ASYNCIO_EXECUTOR = Borrowed(
    APSCHEDULER, ["_pending_futures"], cannot="keep the lock until jobs in threads end", remedy=_REMEDY
)
ASYNCIO_SCHEDULER = Borrowed(
    APSCHEDULER,
    ["_eventloop"],
    cannot="hand the jobs to a standby when the scheduler's event loop closes",
    remedy="shut the scheduler down before its loop ends",
)


def check(scheduler: Any) -> None:
    """Comes before the scheduler's start, because APScheduler only logs the errors of a listener.
    The default executor does not exist yet, so idle ones stand in for it."""
    asyncio_class = _asyncio_class(scheduler)
    if not APSCHEDULER.defines(type(scheduler)):
        # A proxy may have a real scheduler behind it, so an idle one is checked in its place.
        scheduler = (asyncio_class or BlockingScheduler)(timezone="UTC")
    SCHEDULER.require(scheduler)
    EXECUTOR.require(DebugExecutor())
    if asyncio_class is not None:
        ASYNCIO_SCHEDULER.is_usable(scheduler)
        executor = AsyncIOExecutor()
        if _cancels_at_shutdown(executor):
            executor.start(scheduler, "redismutex")
            ASYNCIO_EXECUTOR.require(executor)


def _asyncio_class(scheduler: object) -> Optional[type]:
    """`AsyncIOScheduler`, if `scheduler` is one or poses as one. A test may have patched that name."""
    return base_where(scheduler.__class__, lambda base: base.__module__ == "apscheduler.schedulers.asyncio")


def has_job_stores(scheduler: object) -> bool:
    """True of a scheduler and of a proxy for one, but not of a wrapper with methods of its own."""
    return hasattr(scheduler, "_jobstores")


def job_stores(scheduler: Any) -> list[Any]:
    return list(scheduler._jobstores.values())


def job_stores_lock(scheduler: Any) -> AbstractContextManager[object]:
    """The scheduler holds this lock from finding the due jobs until it has submitted them."""
    lock: AbstractContextManager[object] = scheduler._jobstores_lock
    return lock


def executors(scheduler: Any) -> list[Any]:
    return list(scheduler._executors.values())


def copy_of(job: Any) -> Any:
    """`copy.copy` would raise for a job that cannot be pickled, such as that of a lambda."""
    copy = object.__new__(type(job))
    for name in set(job.__slots__) - {"__weakref__"}:
        if hasattr(job, name):
            setattr(copy, name, getattr(job, name))
    return copy


def has_running_jobs(executor: Any) -> bool:
    return any(list(executor._instances.values()))


def has_closed_loop(owner: Any) -> bool:
    """`owner` is a scheduler or an executor. Only those for asyncio have a loop."""
    loop = getattr(owner, "_eventloop", None)
    return loop is not None and bool(loop.is_closed())


def spare_thread_jobs(executor: Any) -> None:
    """Makes the shutdown of an asyncio executor cancel only coroutine jobs. A cancelled thread job
    would count as ended while it still runs."""
    if _cancels_at_shutdown(executor):
        executor.shutdown = partial(_shut_down_asyncio, executor)


def _cancels_at_shutdown(executor: Any) -> bool:
    """The asyncio executor of APScheduler 3.3 has no `shutdown`, and no `_pending_futures`."""
    return isinstance(executor, AsyncIOExecutor) and "shutdown" in vars(AsyncIOExecutor)


def _shut_down_asyncio(executor: Any, wait: bool = True) -> None:
    executor._pending_futures = {one for one in executor._pending_futures if isinstance(one, asyncio.Task)}
    type(executor).shutdown(executor, wait)
