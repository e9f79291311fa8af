"""Logs the first one-off job that is added to the memory of a standby's APScheduler."""

from __future__ import annotations

import threading
from typing import Any, Optional

from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.triggers.date import DateTrigger

from .. import _log
from .._borrowed import apscheduler as apscheduler_internals


class OneOffJobLog:
    """A process without the lock may be about to get it, and then it runs the job. So the message
    waits until another process is seen to lead."""

    def __init__(self, scheduler: Any) -> None:
        self._scheduler = scheduler
        # What this thread adds before the first election ends is startup code, which the leader
        # runs too.
        self._starting_thread: Optional[int] = threading.get_ident()
        self._job_name: Optional[str] = None

    def on_added(self, job_id: str, store_alias: str) -> None:
        """Call it only while this process does not lead."""
        if self._job_name is not None or threading.get_ident() == self._starting_thread:
            return
        store = apscheduler_internals.job_store(self._scheduler, store_alias)
        job = store.lookup_job(job_id) if isinstance(store, MemoryJobStore) else None
        if job is not None and isinstance(job.trigger, DateTrigger):
            self._job_name = job.name

    def on_leading(self) -> None:
        self._starting_thread = None
        self._job_name = None

    def on_standby(self) -> None:
        self._starting_thread = None
        if self._job_name is not None:
            message = (
                f"the one-off job {self._job_name!r} may never run, because it was added to the memory of a "
                "standby, which the leader cannot see: use a job store that all processes share"
            )
            _log.once(self, message, topic="one-off job")
