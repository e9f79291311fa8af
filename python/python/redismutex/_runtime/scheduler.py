"""Runs background jobs on threads: the renewals and deferred releases of blocking clients."""

from __future__ import annotations

import contextlib
import heapq
import itertools
import queue
import threading
from collections import deque
from collections.abc import Iterable
from functools import partial
from math import inf
from typing import Any, Callable, Optional

from .._borrowed import cpython
from .._log import now
from .shutdown import at_exit
from .threads import ProcessLocal, new_queue, sleep, start

#: A job's function. It returns the seconds until its next run, or `None` when it has finished.
Work = Callable[[], Optional[float]]

# `drain` gives up after this time, because a client without a timeout may hang.
_DRAIN_TIMEOUT_SECONDS = 1.0
# An idle thread exits after this time, since a program may make a client per request, or join all
# threads.
_IDLE_SECONDS = 1.0
# The timer heap is compacted when its outdated entries outnumber the live jobs by this many.
_MAX_CANCELLED = 64
# Most locks end long before their first renewal. So the timer thread is not woken for each job that
# is far ahead, but collects those of this many seconds together.
_COLLECT_SECONDS = 0.2
_FAR_AHEAD_SECONDS = 5 * _COLLECT_SECONDS


class Job:
    """Scheduled work. `work` is `None` once the job has ended."""

    __slots__ = ("_scheduler", "server", "work")

    def __init__(self, work: Work, server: Optional[int], scheduler: Scheduler) -> None:
        self.work: Optional[Work] = work
        self.server = server
        self._scheduler = scheduler

    def reschedule(self, delay: float) -> None:
        """Moves the next run to `delay` seconds from now, unless it is due earlier or has ended."""
        self._scheduler.reschedule(self, delay)

    def cancel(self) -> None:
        self._scheduler.cancel(self)


class _Timer:
    """The state of one timer thread."""

    is_running = True


class Scheduler:
    """A lazily started timer thread, plus a worker thread for each server with due jobs. An
    unresponsive server therefore blocks only its own jobs."""

    def __init__(self) -> None:
        cpython.check_child_hooks()
        # Carries jobs and their due times to the timer thread. Its `put` is safe in a finalizer.
        self._new: queue.SimpleQueue[tuple[float, Job]] = new_queue()
        self._timer: Optional[_Timer] = None
        self._far_ahead: deque[tuple[float, Job]] = deque()
        # A job that enters `_far_ahead` before this time has a collection to come.
        self._collects_after = 0.0
        # The unfinished jobs. Each change of the set is atomic, so a finalizer needs no lock.
        self._live: set[Job] = set()
        # The queue of due jobs for each server thread. Finalizers never take `_due_lock`.
        self._due: dict[int, Any] = {}
        self._due_lock = threading.Lock()

    def add(self, delay: float, work: Work, server: Optional[int] = None) -> Job:
        """Runs `work` after `delay` seconds, and again after each delay that it returns. `server`
        identifies the server that `work` blocks on; `None` if it never blocks."""
        job = Job(work, server, self)
        self._live.add(job)
        if delay < _FAR_AHEAD_SECONDS:
            self.reschedule(job, delay)
        else:
            self._plan_later(job, delay)
        if not self._has_timer():
            # `start` raises during interpreter shutdown; the lease is then left to expire.
            with contextlib.suppress(RuntimeError):
                timer = _Timer()
                start(partial(self._run, timer), "redismutex-background")
                # `_timer` is set last, because a signal handler may raise before the thread
                # starts. A second timer thread is harmless.
                self._timer = timer
        return job

    def _has_timer(self) -> bool:
        return self._timer is not None and self._timer.is_running

    def _stop_if_idle(self, timer: _Timer, planned: Iterable[Job]) -> bool:
        if self._live or any(job.work is not None for job in planned):
            return False
        timer.is_running = False
        # A job that has come since the first look has relied on this thread.
        timer.is_running = bool(self._live)
        return not timer.is_running

    def _plan_later(self, job: Job, delay: float) -> None:
        self._far_ahead.append((now() + delay, job))
        # The clock is read again, because this thread may have stalled before the line above ended.
        if (added := now()) >= self._collects_after:
            self._new.put((added + 2 * _COLLECT_SECONDS, Job(self._collect, None, self)))
            self._collects_after = added + _COLLECT_SECONDS

    def _collect(self) -> None:
        with contextlib.suppress(IndexError):
            while True:
                due, job = self._far_ahead.popleft()
                if job.work is not None:
                    self._new.put((due, job))

    def reschedule(self, job: Job, delay: float) -> None:
        if job.work is not None:
            due = now() + delay
            self._new.put((due, job))

    def cancel(self, job: Job) -> None:
        job.work = None
        self._live.discard(job)

    def drain(self) -> None:
        """Waits briefly until all jobs have ended."""
        until = now() + _DRAIN_TIMEOUT_SECONDS
        while self._live and self._has_timer() and now() < until:
            sleep(0.001)

    def _run(self, timer: _Timer) -> None:
        number = itertools.count()
        waiting: list[tuple[float, int, Job]] = []
        # The next run of each job, by `_log.now`. Only this thread compares a job's times, so the
        # earliest wins in whichever order a renewal and an `extend` send them.
        planned: dict[Job, float] = {}
        while True:
            try:
                wait = min(max(waiting[0][0] - now(), 0.0), _IDLE_SECONDS) if waiting else _IDLE_SECONDS
                due, job = self._new.get(timeout=wait)
                if due < planned.get(job, inf):
                    planned[job] = due
                    heapq.heappush(waiting, (due, next(number), job))
                if len(waiting) > 2 * len(self._live) + _MAX_CANCELLED:
                    planned = {one: at for one, at in planned.items() if one.work is not None}
                    waiting = [(at, next(number), one) for one, at in planned.items()]
                    heapq.heapify(waiting)
            except queue.Empty:
                if wait == _IDLE_SECONDS:
                    if self._stop_if_idle(timer, planned):
                        return
                    continue
                due, _, job = heapq.heappop(waiting)
                if planned.get(job) != due:
                    continue
                del planned[job]
                if job.work is None:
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
                # No thread can start during interpreter shutdown or at the system's limit, so run
                # the job here. The next one tries again.
                with self._due_lock:
                    del self._due[server]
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
#: The process waits briefly for these releases when it exits.
pending_releases = ProcessLocal(Scheduler)


def _drain() -> None:
    scheduler = pending_releases.existing()
    if scheduler is not None:
        scheduler.drain()


at_exit(_drain)
