"""The blocking guard of a period's run, and the exit code that either kind records."""

from __future__ import annotations

from datetime import datetime, timezone
from typing import Optional

from .._holding.failed_release import keeping_cancellation
from .._keys import Key
from .._runtime.exits import exit_code_of
from .._settings import OnLost
from .._types import BaseGrant, Grant
from ..errors import MutexConfigError, MutexError
from .guard import Guard


class Turn(Guard):
    """The guard of a period's run, which the caller must now perform. Truthy.

    Leaving its `with` block records the outcome on the server: failure if the block raised,
    otherwise success. As with any guard, `turn.lost.is_set()` tells whether the lock is lost.

    Attributes:
        due: The run's due time by the server's clock. It is equal on all hosts, so it identifies
            the run.
    """

    __slots__ = ("_repeats", "due")

    def __init__(self, key: Key, run: Grant, on_lost: OnLost) -> None:
        super().__init__(key, run, on_lost)
        self.due: datetime = due_since(run)
        self._repeats = False

    def finish(self, exit_code: int = 0) -> None:
        """Records the outcome of the run on the server and releases the lock.

        Args:
            exit_code: The default, 0, means success. A failure is 1 to 255, or a negative signal
                number as in `subprocess`, and allows one of the `retries`.

        Raises:
            LockLost: The lock was lost.
            MutexUnavailableError: The server did not answer before the lease ended. The run is then
                treated as if its host had died.
        """
        inner = self._guard_inner
        if inner.is_done:
            inner.raise_released()
        code = checked_exit_code(exit_code)
        try:
            inner.begin_release()
            inner.grant.note_end(code, True)
        except BaseException as error:
            inner.lacks_record = True
            with keeping_cancellation(error, MutexError):
                self.release()
            raise
        inner.after_record()
        self.release()

    def _release_after(self, error: Optional[BaseException]) -> None:
        code = exit_code_of(error, self._repeats)
        if not is_shutdown(error, code):
            self.finish(code)
            return
        try:
            self._guard_inner.grant.note_end(code, False)
        except BaseException:
            self._guard_inner.give_back()
            raise
        self.release()


def due_since(run: BaseGrant) -> datetime:
    assert run.due is not None, "only a lock from once() has a due time"
    return at(run.due[0])


def at(time: float) -> datetime:
    return datetime.fromtimestamp(time, timezone.utc)


def checked_exit_code(exit_code: int) -> int:
    """Validates an exit code and converts it to the shell's form: -15 becomes 143."""
    shown = 128 - exit_code if -128 < exit_code < 0 else exit_code
    if not 0 <= shown <= 255:
        raise MutexConfigError(f"exit_code is between 0 and 255, not {exit_code!r}")
    return shown


def is_shutdown(error: Optional[BaseException], exit_code: int) -> bool:
    """Whether the end of a run must not wait for the server. Without a record, it counts as failed."""
    return exit_code != 0 and not isinstance(error, Exception)
