"""What goes on by itself through clients that block: renewing, and giving back what could not be
given back.

Knows when something is to be done again. Must not know what it is.
"""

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
from .shutdown import before_end
from .threads import OncePerKind, new_queue, start

#: Returns in how many seconds to do it again; `None`: never.
Work = Callable[[], Optional[float]]

# How long anybody waits for a job: the server may be silent, and the client patient.
_LONGEST_SETTLE_SECONDS = 1.0
# A thread that had nothing to do for this long ends: there may be a client for each request.
_IDLE_SECONDS = 1.0
# This many that are cancelled may wait for their time beside those that are.
_MAX_CANCELLED = 64


class Job:
    """Some work, and when it is due by the clock of the leases; `None`: never again."""

    __slots__ = ("_background", "due", "server", "work")

    def __init__(self, work: Work, server: Optional[int], background: Background) -> None:
        self.work: Optional[Work] = work
        self.due: Optional[float] = None
        self.server = server
        self._background = background

    def move(self, pause: float) -> None:
        """Has it run after `pause` seconds instead, unless it is over."""
        self._background.move(self, pause)

    def cancel(self) -> None:
        """Nothing is kept of what it would have done."""
        self._background.cancel(self)


class Background:
    """One thread that knows when all jobs are due, begun with the first, and one for each server
    that has any: a client may wait for a silent server for as long as it likes."""

    def __init__(self) -> None:
        # Safe to be put into from a finaliser.
        self._new: queue.SimpleQueue[tuple[float, Job]] = new_queue()
        self._started = False
        # Changed in single steps that no finaliser can come between.
        self._live: set[Job] = set()
        # The jobs that are due, for each server that has a thread. No finaliser needs the lock.
        self._due: dict[int, Any] = {}
        self._due_lock = threading.Lock()

    def add(self, pause: float, work: Work, server: Optional[int] = None) -> Job:
        """Runs `work` after `pause` seconds, and again after as many as it returns each time.
        `server`: a number of the server that it waits for; `None`: it waits for none."""
        job = Job(work, server, self)
        self._begin(job, pause)
        return job

    def move(self, job: Job, pause: float) -> None:
        if job.work is not None:
            job.due = now() + pause
            self._new.put((job.due, job))

    def cancel(self, job: Job) -> None:
        job.work = job.due = None
        self._live.discard(job)

    def settle(self, job: Optional[Job] = None) -> None:
        """Waits until `job` is over, or all are, but not for long."""
        until = now() + _LONGEST_SETTLE_SECONDS
        while self._has(job) and self._started and now() < until:
            time.sleep(0.001)

    def _has(self, job: Optional[Job]) -> bool:
        return bool(self._live) if job is None else job in self._live

    def _begin(self, job: Job, pause: float) -> None:
        self._live.add(job)
        self.move(job, pause)
        # A thread that is started while the interpreter ends never runs, and up to Python 3.11 one
        # waits for it.
        if not self._started and not sys.is_finalizing():
            # Where the interpreter is ending, the lease will.
            with contextlib.suppress(RuntimeError):
                start(self._run, "redismutex-background")
                # Last: an exception of a signal handler may come before. A second thread does no
                # harm.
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
                    self._do(job)
                else:
                    self._hand_over(job, job.server)

    def _hand_over(self, job: Job, server: int) -> None:
        with self._due_lock:
            has_thread = server in self._due
            if not has_thread:
                self._due[server] = new_queue()
            self._due[server].put(job)
        if not has_thread:
            try:
                start(partial(self._serve, server, self._due[server]), "redismutex-server")
            except RuntimeError:
                # The interpreter is ending.
                self._do(job)

    def _serve(self, server: int, due: Any) -> None:
        while True:
            try:
                job = due.get(timeout=_IDLE_SECONDS)
            except queue.Empty:
                with self._due_lock:
                    try:
                        # It may have come just now.
                        job = due.get(timeout=0)
                    except queue.Empty:
                        del self._due[server]
                        return
            self._do(job)
            # It may be the last that knows a client.
            del job

    def _do(self, job: Job) -> None:
        work = job.work
        if work is None:
            return
        try:
            again = work()
        except Exception:
            # A client that fails in ways of its own must not stop the renewal of the others.
            again = 0.5
        if again is None:
            self.cancel(job)
        else:
            self.move(job, again)


# Two: giving back to a server that is out of reach may take the client a minute, and no renewal is
# to wait for it.  What renews, in this process.
renewals = OncePerKind(Background)
#: What gives back, in this process; its end waits for it, but not for long.
debts = OncePerKind(Background)


def _settle() -> None:
    owing = debts.existing()
    if owing is not None:
        owing.settle()


before_end(_settle)
