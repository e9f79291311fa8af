"""Gives a cell its verdict."""

from __future__ import annotations

import enum
import itertools

from server_settings.columns import OneShard
from server_settings.limits import limits_of
from server_settings.rows import DEFAULTS

WARNING = "two holders"


class Verdict(enum.Enum):
    SAFE = "Both rivals were refused until the holder's lease had ended, and then got the lock."
    WARNED = "Without INFO, there were two holders. The log and doctor both said that there can be."
    LIMIT = "No lock works, for a reason in limits.py, and the error names it."
    TWO_HOLDERS = "There were two holders, although clients may run INFO."
    SILENT = "Without INFO, there were two holders. The log or doctor did not warn of that."
    NO_LOCK = "A free lock did not work, and limits.py does not explain the error."
    FALSE_ALARM = "The log or doctor warned of two holders, although nothing is refused."
    STALE_LIMIT = "A lock works, although limits.py says that none does."
    INCONCLUSIVE = "Even with the longest lease, it was not shown that a pause refused the rivals."

    @property
    def is_right(self):
        return self in (Verdict.SAFE, Verdict.WARNED, Verdict.LIMIT)


def log_warns(restart):
    return any(WARNING in line for line in restart.log)


def doctor_warns(outcome):
    """The warning must name INFO, because a replica without `acknowledged_by` gets one too."""
    return any(WARNING in finding and "INFO" in finding for finding in outcome.findings)


def judge(cell, outcome):
    limits = limits_of(cell)
    if outcome.own_error:
        is_explained = any(limit.explains(outcome) for limit in limits)
        return Verdict.LIMIT if is_explained else Verdict.NO_LOCK
    overlaps = [it for it in outcome.restarts if it.has_two_holders]
    if overlaps and not cell.row.lacks_info:
        return Verdict.TWO_HOLDERS
    if overlaps and not (doctor_warns(outcome) and all(map(log_warns, overlaps))):
        return Verdict.SILENT
    if any(it.has_failed for it in outcome.restarts):
        return Verdict.NO_LOCK
    if limits:
        return Verdict.STALE_LIMIT
    if not outcome.is_conclusive:
        return Verdict.INCONCLUSIVE
    # At one shard, the scripts are refused because of the URL, so a warning is right.
    refuses_nothing = cell.row is DEFAULTS and cell.deployment.topology is not OneShard
    if refuses_nothing and (doctor_warns(outcome) or any(map(log_warns, outcome.restarts))):
        return Verdict.FALSE_ALARM
    return Verdict.WARNED if overlaps else Verdict.SAFE


def explain(cell, outcome):
    lines = [
        judge(cell, outcome).value,
        f"lease: {outcome.lease} s, with {cell.deployment.protection}",
        f"redis-py: {outcome.redis_py_error or 'locks'}",
        f"redismutex: {outcome.own_error or 'locks'}",
        *(f"doctor: {finding}" for finding in outcome.findings),
    ]
    for restart in outcome.restarts:
        lines.append(f"{restart.rival}, under a lease that ends {restart.lease_end:.1f} s after the crash:")
        for _, group in itertools.groupby(restart.attempts, lambda it: (it.answer, it.was_ready)):
            attempts = list(group)
            first = attempts[0]
            last = attempts[-1]
            state = "" if last.was_ready else " (servers not ready)"
            lines.append(f"  {first.began:.1f} to {last.ended:.1f} s{state}: {last.answer.name} {last.text}")
        if restart.missed_outage:
            lines.append("  its first call ended after the cluster was up")
        lines += [f"  log: {line}" for line in restart.log]
    if outcome.breakage:
        lines.append(outcome.breakage)
    return "\n".join(lines)
