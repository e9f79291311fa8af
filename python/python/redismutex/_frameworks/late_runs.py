"""Keeps APScheduler from dropping a run that is late only because no process could claim it."""

from __future__ import annotations

import math
import time
from datetime import datetime
from typing import Any

from .._borrowed import apscheduler as apscheduler_internals

# APScheduler's default `misfire_grace_time`. A job with any other has chosen its own limit.
_DEFAULT_GRACE_SECONDS = 1


class LateRuns:
    """A *gap* is a time without a leader, or in which the leader could not claim runs. All times
    are Unix times."""

    def __init__(self, lease: float, pause: float) -> None:
        self._lease = lease
        # A longer gap is downtime, after which old runs must not start.
        self._longest_gap = lease + pause
        self._started = time.time()
        self._gap_end = 0.0
        self._others_claimed_until = 0.0
        #: Whether the jobs that are being submitted are in memory. A scheduler submits the jobs of
        #: one store before it asks the next.
        self.is_in_memory = False

    def on_elected(self, claimed_until: float) -> None:
        self._others_claimed_until = claimed_until
        self.on_gap()

    def on_gap(self) -> None:
        self._gap_end = time.time()

    def submit(self, executor: Any, job: Any, run_times: list[datetime]) -> Any:
        """Replaces `executor.submit_job`."""
        if job.misfire_grace_time == _DEFAULT_GRACE_SECONDS:
            now = time.time()
            forgiven = [now - due.timestamp() for due in run_times if self._is_forgiven(due, now)]
            if forgiven:
                # A copy, because the scheduler writes the job itself back to its store.
                job = apscheduler_internals.copy_of(job)
                job.misfire_grace_time += math.ceil(max(forgiven))
        return type(executor).submit_job(executor, job, run_times)

    def _is_forgiven(self, due: datetime, now: float) -> bool:
        if not now - self._longest_gap <= due.timestamp() <= self._gap_end:
            return False
        return not (self.is_in_memory and self._may_have_run_elsewhere(due))

    def _may_have_run_elsewhere(self, due: datetime) -> bool:
        if due.timestamp() < self._started - _DEFAULT_GRACE_SECONDS:
            # Its claim may have expired before this process could read it.
            return True
        # A time with a fraction of a second comes from this process's clock, as that of an interval
        # without a `start_date` does. The last leader had its own time for the same run.
        is_own_time = due.microsecond != 0
        return is_own_time and due.timestamp() - self._lease < self._others_claimed_until
