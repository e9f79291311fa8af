"""Stops a management command before its lease ends, with the timing of `redismutex run`."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import threading
from typing import Optional

from ..._guards.guard import Guard
from ..._keys import quoted
from ..._log import now, with_cause, without_hint
from ...errors import MutexError

EXIT_LOST = 79

# These times are those of `crates/redismutex-cli/src/run/loss.rs`.
# The part of the lease from TERM to the exit, in which the command can clean up under its lock.
_GRACE_SHARE = 1 / 6
# The part from the exit to the end of the lease, which allows for a busy machine.
_MARGIN_SHARE = 1 / 20
_LONGEST_MARGIN_SECONDS = 1.0
# Twice as often as the library renews, so that the grace does not shorten the outage that a command
# survives.
_RENEWALS_PER_LEASE = 6
# The time from TERM to the exit if the lock was taken away.
_KILL_AFTER_SECONDS = 5.0

if sys.platform == "win32":

    def _terminate_main_thread() -> None:
        # Windows cannot interrupt a system call, so the handler runs when the call has returned.
        signal.raise_signal(signal.SIGTERM)

else:

    def _terminate_main_thread() -> None:
        # Sent to the main thread, to interrupt any system call there.
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)


class LeaseWatch:
    """Sends SIGTERM to the main thread when the lock is about to be lost, and ends the process
    before another client can acquire it."""

    def __init__(self, guard: Guard, command: str, expiry: float, max_hold: Optional[float]) -> None:
        #: Whether the command has got SIGTERM. A later renewal does not undo that.
        self.has_signalled: bool = False
        #: Taken for good when the command ends, so that no signal interrupts the release.
        self.signalling: threading.Lock = threading.Lock()
        self._guard = guard
        self._grant = guard._guard_inner.grant
        self._command = command
        self._expiry = expiry
        self._max_hold = max_hold
        # The longest that the lock was valid for. It can be less than `expiry`, by `max_hold` and
        # by `longest_lease`.
        self._lease = self._grant.valid_for()
        self._stops_early = False
        self._spares_process = threading.Event()

    def start(self) -> None:
        threading.Thread(target=self._renew, daemon=True).start()
        threading.Thread(target=self._stop_on_loss, daemon=True).start()

    def spare_process(self) -> None:
        self._spares_process.set()

    def message(self) -> str:
        """Has no hint, which would name Python's settings and not this command's options."""
        key = quoted(self._guard.key)
        if self._stops_early:
            fact = f"{self._command} was stopped before it would run without its lock: {key} was about to expire"
        else:
            fact = f"{self._command} was left without its lock: {key} was lost"
        if self._max_hold is not None:
            fact += f" (--max-hold is {self._max_hold:g})"
        return with_cause(fact, without_hint(self._guard._guard_inner.loss() or ""))

    def _is_held(self) -> bool:
        return not self._guard._guard_inner.is_done and self._grant.is_valid()

    def _renew(self) -> None:
        """Has a thread of its own, because in an outage `extend` retries until the lease ends."""
        while not self._guard.lost.wait(self._lease / _RENEWALS_PER_LEASE) and self._is_held():
            with contextlib.suppress(MutexError):
                self._grant.extend(self._expiry)

    def _stop_on_loss(self) -> None:
        exit_at = self._wait_for_stop()
        if not self.signalling.acquire(blocking=False):
            return
        self.has_signalled = True
        self._stops_early = self._grant.is_valid()
        _terminate_main_thread()
        self.signalling.release()
        if not self._spares_process.wait(max(exit_at - now(), 0)):
            try:
                os.write(2, f"{self.message()}; it has not ended in time after TERM, so it exits now\n".encode())
            finally:
                os._exit(EXIT_LOST)

    def _wait_for_stop(self) -> float:
        """Returns when the command has to get SIGTERM or has ended, with the time for the exit."""
        exit_at = now()
        while self._is_held():
            read_at = now()
            left = self._grant.valid_for()
            if left <= 0:
                break
            self._lease = max(self._lease, left)
            exit_at = read_at + left - min(self._lease * _MARGIN_SHARE, _LONGEST_MARGIN_SECONDS)
            until_signal = exit_at - self._lease * _GRACE_SHARE - now()
            if until_signal <= 0:
                return exit_at
            self._guard.lost.wait(until_signal)
        # A lock that is lost before its time was taken away, so no haste can prevent an overlap.
        return now() + _KILL_AFTER_SECONDS if now() < exit_at else exit_at
