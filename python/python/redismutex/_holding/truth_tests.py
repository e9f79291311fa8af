"""Leaves a lock to expire if the truth test of its guard drops that guard.

`if mutex.try_acquire(key): work()` drops its guard before the work, which then has one lease, as with
a plain lock. A guard in a variable is dropped by a later instruction, and so is released. A reference
count cannot tell the two apart, because Python 3.14 does not count a variable that is being tested.

So a guard's `__bool__` stores a `_core.TruthTest` with one of these callbacks. That object calls it
only if the instruction of the test itself drops the guard.
"""

from __future__ import annotations

from functools import partial
from typing import Callable

from .._keys import Key
from .._runtime.dropped import log_expiring_guard
from .._types import BaseGrant
from .guard_inner import GuardInner


def leak_callback(guard: GuardInner[BaseGrant]) -> Callable[[], None]:
    """For one guard. The callback does not refer to `guard`, which owns it and must stay droppable."""
    return partial(_leave_to_expire, guard.key, guard.grant)


def leak_all_callback(guards: list[GuardInner[BaseGrant]]) -> Callable[[], None]:
    """For the guard of several keys, which owns the callback and these `guards`. A rate or a nested
    acquisition among them does not outlast the test, and is released as usual."""

    def leave_all() -> None:
        for guard in guards:
            if guard.outlasts_truth_test:
                _leave_to_expire(guard.key, guard.grant)

    return leave_all


def _leave_to_expire(key: Key, grant: BaseGrant) -> None:
    if grant.is_valid():
        grant.leak()
        log_expiring_guard(key)
