"""What `RedisMutex.once` returns: a run of one period, or who had it."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timezone, tzinfo
from typing import Literal, Optional, Union

from . import _core
from ._keys import Key
from ._log import logger
from ._settings import OnLost, Seconds, seconds
from ._types import Grant, LastRunParts, LeaseView, TurnOver, When
from .errors import MutexConfigError
from .guard import Guard

__all__ = ["Done", "LastRun", "Turn"]

#: A time zone: its IANA name, or a `zoneinfo.ZoneInfo`.
Zone = Union[str, tzinfo]


@dataclass(frozen=True)
class LastRun:
    """The last run of a period, as the server remembers it. All times are by the server's clock."""

    #: Since when it was due.
    due: datetime
    #: When it began.
    started: datetime
    #: When it ended; `None` where the server was not told: it goes on, or its host died.
    ended: Optional[datetime]
    #: How it ended: 0 where it did what it should, 1 where it raised an exception.
    exit_code: Optional[int]
    #: How often it has begun.
    tries: int
    #: The `label` of the mutex that ran it.
    label: Optional[str]
    #: Whether it goes on.
    is_running: bool

    @classmethod
    def _of(cls, parts: LastRunParts) -> LastRun:
        due, started, ended, exit_code, tries, label, is_running = parts
        at_end = None if ended is None else at(ended)
        return cls(at(due), at(started), at_end, exit_code, tries, label, is_running)


@dataclass(frozen=True)
class Done:
    """The period had its run, here or elsewhere, or the run was `missed`. False as a condition."""

    #: That run.
    last: LastRun
    #: When the next one is due, by the server's clock.
    next: datetime

    @property
    def missed(self) -> bool:
        """Whether no host started the run within `max_late`. Of `last`, only `due` has a meaning
        then."""
        return self.last.tries == 0

    def __bool__(self) -> Literal[False]:
        return False


class Turn(Guard):
    """The run of a period, which is ours, under the lock of its key. True as a condition.

    Leaving its `with` block tells the server how the run went: well, or not if the block raised an
    exception. It is a guard, too: `turn.lost` tells of the loss of the lock."""

    __slots__ = ("due",)

    #: Since when the run is due, by the server's clock. The same on all hosts, so it names the run.
    due: datetime

    def __init__(self, key: Key, run: Grant, on_lost: OnLost) -> None:
        super().__init__(key, run, on_lost)
        self.due = due_since(run)

    def __bool__(self) -> Literal[True]:
        return True

    def finish(self, exit_code: int = 0) -> None:
        """Tells the server how the run went and releases the lock.

        `exit_code`: 0 if it did what it should, else 1 to 255, or the negative number of a signal,
        as `subprocess` has it: then one of the `retries` may follow.

        Raises `LockLost` if the lock was no longer ours, `MutexUnavailableError` if the server did
        not answer until the lease ended: then the run counts as one whose host died."""
        if self._done:
            self._refuse()
        code = checked_exit_code(exit_code)
        try:
            self._grant.note_end(code)
        finally:
            self.release()

    def _release_after(self, error: Optional[BaseException]) -> None:
        self.finish(exit_code_of(error))


def when(
    name: str, period: Optional[Seconds], cron: Optional[str], tz: Optional[Zone], max_late: Optional[Seconds]
) -> When:
    """The validated schedule. `name`: that of the argument `period`."""
    if (period is None) == (cron is None):
        raise TypeError(f"say either {name}, the length of a period, or cron, the line of a crontab")
    if cron is not None and not isinstance(cron, str):
        raise TypeError(f"cron is the line of a crontab, a str, not {cron!r}")
    schedule = (
        seconds(name, period) if cron is None else cron,
        None if tz is None else zone_name(tz),
        None if max_late is None else seconds("max_late", max_late),
    )
    _core.Once.check(schedule)
    return schedule


def zone_name(tz: Zone) -> str:
    """The IANA name of a time zone. `ZoneInfo` has it as `key`, pytz as `zone`."""
    if tz == timezone.utc:
        return "UTC"
    name = getattr(tz, "key", None) or getattr(tz, "zone", tz)
    if not isinstance(name, str):
        raise TypeError(f'tz is a name such as "America/New_York", or a ZoneInfo, not {tz!r}')
    return name


def skipped(key: Key, outcome: TurnOver) -> Done:
    """Logs that this call does not do the run, and why."""
    done = Done(LastRun._of(outcome[0]), at(outcome[1]))
    last = done.last
    if done.missed:
        logger.warning("%r: the run due at %s is skipped: it is later than max_late", key, last.due)
    else:
        logger.info("%r: the run due at %s is skipped: %r had the turn", key, last.due, last.label)
    return done


def due_since(run: LeaseView) -> datetime:
    """Since when the run is due that goes on under this lock."""
    assert run.due is not None, "a lock of `once`"
    return at(run.due)


def at(time: float) -> datetime:
    """A time of the server."""
    return datetime.fromtimestamp(time, timezone.utc)


def checked_exit_code(exit_code: int) -> int:
    """As a shell shows it: 143 where `subprocess` says -15."""
    shown = 128 - exit_code if -128 < exit_code < 0 else exit_code
    if not 0 <= shown <= 255:
        raise MutexConfigError(f"exit_code is between 0 and 255, not {exit_code!r}")
    return shown


def exit_code_of(error: Optional[BaseException]) -> int:
    """What a program would end with that ends by this exception."""
    if error is None:
        return 0
    if isinstance(error, SystemExit) and (error.code is None or isinstance(error.code, int)):
        return (error.code or 0) & 0xFF
    return 1
