"""What was seen in a cell."""

from __future__ import annotations

from dataclasses import dataclass, field

from server_settings.clients import Answer

#: The last part of a holder's lease, in which a rival must still meet a pause.
LAST_SECONDS = 1.5


@dataclass(frozen=True)
class Attempt:
    """One call of a rival. Times are seconds since the servers were killed."""

    began: float
    ended: float
    #: Whether the servers were ready before the call, so that only a pause could refuse it.
    was_ready: bool
    answer: Answer
    text: str = ""


@dataclass
class Restart:
    """An empty restart under a frozen holder, as one rival has met it."""

    rival: str
    lease_end: float
    attempts: list[Attempt] = field(default_factory=list)
    #: Whether the rival was too late for the time in which a cluster's node answers but is down.
    missed_outage: bool = False
    log: list[str] = field(default_factory=list)

    @property
    def has_two_holders(self):
        return any(it.answer is Answer.GRANTED and it.ended < self.lease_end for it in self.attempts)

    @property
    def has_failed(self):
        """Whether the rival never got the lock."""
        return self.attempts[-1].answer is not Answer.GRANTED

    @property
    def is_conclusive(self):
        """A slow restart or a stalled rival also gives one holder, but proves nothing."""
        if self.has_two_holders or self.has_failed:
            return True
        last = [it for it in self.attempts if self.lease_end - LAST_SECONDS <= it.began < self.lease_end]
        return not self.missed_outage and any(it.was_ready and it.answer is Answer.PAUSED for it in last)


@dataclass
class Outcome:
    lease: int
    #: Why a free lock did not work, with redis-py and with redismutex.
    redis_py_error: str = ""
    own_error: str = ""
    restarts: list[Restart] = field(default_factory=list)
    #: The warnings and remedies of `doctor`.
    findings: list[str] = field(default_factory=list)
    #: Why the cell could not be played to its end.
    breakage: str = ""

    @property
    def is_conclusive(self):
        return not self.breakage and all(it.is_conclusive for it in self.restarts)
