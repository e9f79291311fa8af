"""Runs background jobs on threads: the renewals and deferred releases of blocking clients."""

from __future__ import annotations

import contextlib
import heapq
import itertools
import queue
import sys
import threading
import time
from functools import partial
from typing import Any, Callable, Optional

from .._log import now
from .shutdown import at_exit
from .threads import ProcessLocal, new_queue, start

#: Returns the seconds until its next run, or `None` when finished.
Work = Callable[[], Optional[float]]

# `drain` gives up after this time, because a client without a timeout may hang.
_DRAIN_TIMEOUT_SECONDS = 1.0
# An idle worker thread exits after this time, since a program may make a client per request.
_IDLE_SECONDS = 1.0
# The heap is compacted when its stale entries outnumber the live jobs by this many.
_MAX_CANCELLED = 64


class Job:
    """Scheduled work. `due` is by the lease clock, and `None` once the job has ended."""

    __slots__ = ("_scheduler", "due", "server", "work")

    def __init__(self, work: Work, server: Optional[int], scheduler: Scheduler) -> None:
        self.work: Optional[Work] = work
        self.due: Optional[float] = None
        self.server = server
        self._scheduler = scheduler

    def reschedule(self, pause: float) -> None:
        """Moves the next run to `pause` seconds from now, unless the job has ended."""
        self._scheduler.reschedule(self, pause)

    def cancel(self) -> None:
        self._scheduler.cancel(self)


class Scheduler:
    """A lazily started timer thread, plus a worker thread for each server with due jobs. An
    unresponsive server therefore blocks only its own jobs."""

    def __init__(self) -> None:
        # A queue whose `put` is safe in a finalizer.
        self._new: queue.SimpleQueue[tuple[float, Job]] = new_queue()
        self._started = False
        # Needs no lock: each change is one atomic operation, which a finalizer cannot interrupt.
        self._live: set[Job] = set()
        # The queue of due jobs for each server thread. Finalizers never take `_due_lock`.
        self._due: dict[int, Any] = {}
        self._due_lock = threading.Lock()

    def add(self, pause: float, work: Work, server: Optional[int] = None) -> Job:
        """Runs `work` after `pause` seconds, and again after each delay that it returns. `server`
        identifies the server that `work` blocks on; `None` if it never blocks."""
        job = Job(work, server, self)
        self._begin(job, pause)
        return job

    def reschedule(self, job: Job, pause: float) -> None:
        if job.work is not None:
            job.due = now() + pause
            self._new.put((job.due, job))

    def cancel(self, job: Job) -> None:
        job.work = job.due = None
        self._live.discard(job)

    def drain(self, job: Optional[Job] = None) -> None:
        """Waits briefly until `job` has ended, or all jobs have."""
        until = now() + _DRAIN_TIMEOUT_SECONDS
        while self._has(job) and self._started and now() < until:
            time.sleep(0.001)

    def _has(self, job: Optional[Job]) -> bool:
        return bool(self._live) if job is None else job in self._live

    def _begin(self, job: Job, pause: float) -> None:
        self._live.add(job)
        self.reschedule(job, pause)
        # A thread started during interpreter shutdown never runs, and up to Python 3.11 `start`
        # hangs.
        if not self._started and not sys.is_finalizing():
            # `start` raises during interpreter shutdown; the lease is then left to expire.
            with contextlib.suppress(RuntimeError):
                start(self._run, "redismutex-background")
                # Set last, because a signal handler may raise earlier. A second timer thread is
                # harmless.
                self._started = True

    def _run(self) -> None:
        number = itertools.count()
        waiting: list[tuple[float, int, Job]] = []
        while True:
            try:
                wait = max(waiting[0][0] - now(), 0.0) if waiting else None
                due, job = self._new.get(timeout=wait)
                heapq.heappush(waiting, (due, next(number), job))
                if len(waiting) > 2 * len(self._live) + _MAX_CANCELLED:
                    waiting = [one for one in waiting if one[2].due == one[0]]
                    heapq.heapify(waiting)
            except queue.Empty:
                due, _, job = heapq.heappop(waiting)
                if job.due != due:
                    continue
                if job.server is None:
                    self._run_job(job)
                else:
                    self._dispatch(job, job.server)

    def _dispatch(self, job: Job, server: int) -> None:
        with self._due_lock:
            has_thread = server in self._due
            if not has_thread:
                self._due[server] = new_queue()
            self._due[server].put(job)
        if not has_thread:
            try:
                start(partial(self._serve, server, self._due[server]), "redismutex-server")
            except RuntimeError:
                # No thread can start during interpreter shutdown, so run the job here.
                self._run_job(job)

    def _serve(self, server: int, due: Any) -> None:
        while True:
            try:
                job = due.get(timeout=_IDLE_SECONDS)
            except queue.Empty:
                with self._due_lock:
                    try:
                        # A job may have arrived since the timeout.
                        job = due.get(timeout=0)
                    except queue.Empty:
                        del self._due[server]
                        return
            self._run_job(job)
            # Drop the job before waiting, so that it does not keep its client alive.
            del job

    def _run_job(self, job: Job) -> None:
        work = job.work
        if work is None:
            return
        try:
            again = work()
        except Exception:
            # An unexpected error from one client must not stop the renewals of other clients.
            again = 0.5
        if again is None:
            self.cancel(job)
        else:
            self.reschedule(job, again)


# Two schedulers, because a release to an unreachable server may block a client for a minute, and
# must not delay renewals.
renewals = ProcessLocal(Scheduler)
#: Drained briefly when the process exits.
pending_releases = ProcessLocal(Scheduler)


def _drain() -> None:
    scheduler = pending_releases.existing()
    if scheduler is not None:
        scheduler.drain()


at_exit(_drain)
