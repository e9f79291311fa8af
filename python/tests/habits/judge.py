"""Turns the outcome of a cell into a verdict, and says which verdicts are wrong."""

from __future__ import annotations

import enum
import re

from habits.cell import Cell
from habits.runner import Outcome

# These errors come from the table itself or its environment, and must not pass as STOPPED.
TABLE_ERRORS = r"(Name|Syntax|Indentation|Import|ModuleNotFound|FileNotFound|MutexUnavailable)Error"


class Verdict(enum.Enum):
    PROTECTED = "the rival did not get the lock"
    TOLD = "an exception, a warning or a log line names the remedy"
    STOPPED = "the work never began, which is safe, but the error names no remedy"
    SILENT = "the rival got the lock, and nothing names the remedy"
    QUIET = "a correct program printed nothing"
    NOISY = "a correct program printed something"
    BROKEN = "the program or its rival did not run as intended"


def messages(outcome: Outcome) -> str:
    """Standard error without the source lines that Python quotes, which could pass for a remedy."""
    lines = outcome.stderr.splitlines()
    return "\n".join(line for line in lines if line and not line.startswith(("  ", "Traceback")))


def judge(cell: Cell, outcome: Outcome) -> Verdict:
    said = messages(outcome)
    was_free = "free" in outcome.attempts
    if "failed" in outcome.attempts or outcome.exit_code < 0 or re.search(TABLE_ERRORS, said):
        return Verdict.BROKEN
    if cell.is_correct:
        if outcome.exit_code or was_free:
            return Verdict.BROKEN
        return Verdict.NOISY if said else Verdict.QUIET
    if outcome.attempts and not was_free:
        return Verdict.PROTECTED
    if cell.remedy and re.search(cell.remedy, said):
        return Verdict.TOLD
    if was_free:
        return Verdict.SILENT
    return Verdict.STOPPED if cell.remedy and said else Verdict.BROKEN


def is_excused(cell: Cell, verdict: Verdict) -> bool:
    return cell.limit is not None and verdict in (Verdict.SILENT, Verdict.NOISY)


def is_wrong(cell: Cell, verdict: Verdict) -> bool:
    return verdict in (Verdict.SILENT, Verdict.NOISY, Verdict.BROKEN) and not is_excused(cell, verdict)


def explain(cell: Cell, outcome: Outcome) -> str:
    return (
        f"{cell.program}\n"
        f"--- {judge(cell, outcome).value}\n"
        f"--- exit code {outcome.exit_code}, attempts {outcome.attempts}, remedy {cell.remedy!r}\n"
        f"{outcome.stdout}{outcome.stderr}"
    )
