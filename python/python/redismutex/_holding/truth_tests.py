"""Leaves a lock to expire if the truth test of its guard drops that guard.

`if mutex.try_acquire(key): work()` drops its guard before the work, which then has one lease, as with
a plain lock. A guard in a variable is dropped by a later instruction, and so is released. A reference
count cannot tell the two apart, because Python 3.14 does not count a variable that is being tested.
"""

from __future__ import annotations

from functools import partial
from typing import Callable

from .._keys import Key
from .._runtime.dropped import log_expiring_guard
from .._types import BaseGrant
from .guard_inner import GuardInner


def expiry_of(guard: GuardInner[BaseGrant]) -> Callable[[], None]:
    """The work of a `_core.TruthTest`. It does not refer to `guard`, which owns that test."""
    return partial(_leave_to_expire, guard.key, guard.grant)


def expiry_of_all(guards: list[GuardInner[BaseGrant]]) -> Callable[[], None]:
    def leave_all() -> None:
        for guard in guards:
            if guard.outlasts_truth_test:
                _leave_to_expire(guard.key, guard.grant)

    return leave_all


def _leave_to_expire(key: Key, grant: BaseGrant) -> None:
    if grant.is_valid():
        grant.leak()
        log_expiring_guard(key)
