"""Native waits for a program in which gevent or eventlet has patched something, but not the sockets.

A native call blocks its thread, and with it the greenlet that may hold the lock. So a call that may
wait for a lock runs on a real thread, where it queues as usual, while its greenlet sleeps.
"""

from __future__ import annotations

import os
from typing import Any, Optional

from .. import _core
from .._calls import Acquire, AcquireAll, Call, CheckStop, JoinFlight, Once, give_back
from .._runtime import hubs
from .._runtime.threads import POLL_SECONDS, call_on_thread, real_threads, sleep
from .._types import NativeSettings

# The greenlet blocks for this long before it sleeps, which spares most free locks a whole poll.
_FIRST_WAIT_SECONDS = 0.001
# Its sleeps then grow from that time by this factor, so that a longer round trip is noticed soon.
_SLEEP_GROWTH = 1.25


class ThreadedWaitTransport:
    def __init__(self, mutex: _core.Mutex) -> None:
        self._mutex = mutex

    def call(self, call: Call, settings: NativeSettings) -> Any:
        if not _may_wait(call, settings) or hubs.switching_library() is None:
            return self._mutex.call(call, settings)
        wait = _Wait(self._mutex, call, settings)
        try:
            call_on_thread(wait.run, wait.finish)
            return wait.result(getattr(call, "check_stop", None))
        except BaseException:
            wait.cancel()
            raise


def _may_wait(call: Call, settings: NativeSettings) -> bool:
    if isinstance(call, Acquire) and not call.waits:
        return False
    return isinstance(call, (Acquire, AcquireAll, Once, JoinFlight)) and settings["block_time"] > 0


class _Cancelled(Exception):
    """Ends the native wait of a greenlet that has given up."""


class _Wait:
    """One native call. Its thread calls `run` and `finish`, and its greenlet the other methods."""

    def __init__(self, mutex: _core.Mutex, call: Call, settings: NativeSettings) -> None:
        self._mutex = mutex
        self._call = call
        self._settings = settings
        self._process = os.getpid()
        self._has_started = False
        self._is_cancelled = False
        self._is_done = False
        self._outcome: object = None
        self._error: Optional[BaseException] = None
        self._running = real_threads().allocate_lock()
        self._running.acquire()

    def run(self) -> object:
        # Set first, so that either `cancel` waits for this call, or the call sees the cancellation.
        self._has_started = True
        self._check_cancelled()
        return self._mutex.call(self._call, self._settings, self._check_cancelled)

    def finish(self, outcome: object, error: Optional[BaseException]) -> None:
        self._outcome = outcome
        self._error = error
        self._is_done = True
        self._running.release()

    def result(self, check_stop: CheckStop) -> object:
        """Sleeps until the call has ended. In a forked child it never does, as in `gevent_hub`,
        because the lock goes to the parent."""
        self._running.acquire(timeout=_FIRST_WAIT_SECONDS)
        seconds = _FIRST_WAIT_SECONDS
        while not self._is_done or self._is_inherited():
            if check_stop is not None:
                check_stop()
            sleep(seconds)
            seconds = min(seconds * _SLEEP_GROWTH, POLL_SECONDS)
        if self._error is not None:
            raise self._error
        return self._outcome

    def cancel(self) -> None:
        """Ends the call, and releases any lock that it has acquired. It waits for the thread, because
        the caller may exit next, or use the call's owner token again."""
        self._is_cancelled = True
        try:
            while self._is_running():
                sleep(POLL_SECONDS)
        finally:
            # A second exception has ended the sleep.
            while self._is_running():
                self._running.acquire(timeout=POLL_SECONDS)
            # The error's traceback refers to this object.
            self._error = None
            give_back(self._outcome)

    def _check_cancelled(self) -> None:
        if self._is_cancelled:
            raise _Cancelled

    def _is_running(self) -> bool:
        return self._has_started and not self._is_done and not self._is_inherited()

    def _is_inherited(self) -> bool:
        return self._process != os.getpid()
