"""One-off jobs in the memory of a standby's APScheduler, which the leader cannot see."""

from __future__ import annotations

import threading
from typing import Any, Optional

from apscheduler.triggers.date import DateTrigger

from .. import _log
from ..errors import MutexConfigError

_REMEDY = "use a job store that all processes share"


class OneOffJobs:
    """Refuses such a job once another process has been seen to lead for a lease. An earlier one may
    come from startup code, or this process may be about to lead. So it is only logged, and only
    when another process is seen to lead."""

    def __init__(self, lease: float) -> None:
        self._lease = lease
        self._standby_since: Optional[float] = None
        self._refuses = False
        # What this thread adds before the first election ends is startup code, which the leader
        # runs too.
        self._starting_thread: Optional[int] = threading.get_ident()
        self._job_name: Optional[str] = None

    def before_adding(self, job: Any) -> None:
        """Call it for a job in memory, and only while this process does not lead."""
        if not isinstance(job.trigger, DateTrigger):
            return
        if self._refuses:
            raise MutexConfigError(
                f"the one-off job {job.name!r} was not added, because it would stay in the memory of a standby, "
                f"which the leader cannot see: {_REMEDY}"
            )
        if self._job_name is None and threading.get_ident() != self._starting_thread:
            self._job_name = job.name

    def on_leading(self) -> None:
        self._starting_thread = None
        self._job_name = None
        self._standby_since = None
        self._refuses = False

    def on_standby(self) -> None:
        self._starting_thread = None
        if self._standby_since is None:
            self._standby_since = _log.now()
        self._refuses = _log.now() - self._standby_since > self._lease
        if self._job_name is not None:
            message = (
                f"the one-off job {self._job_name!r} may never run, because it was added to the memory of a "
                f"standby, which the leader cannot see: {_REMEDY}"
            )
            _log.once(self, message, topic="one-off job")
