"""The rule that finds the tenant of async code, for a cache whose keys may depend on one.

Nothing says where a program keeps its tenant, and each `Place` shows some stores and hides others.
So the rule compares keys:

1. Make the keys in every place.
2. Drop those that have no tenant, unless they come from the request's own thread. A request may
   really have no tenant, while the server's thread still has that of another. If that drops all
   of them, the caller has no tenant.
3. If different keys are left, or the caller's sync thread is out of reach, the tenant is in doubt.
4. So it is for a single flight outside a request, if a thread has a tenant and the event loop has
   other tasks. Any of them may have set that tenant since the caller set its own.

|               | without doubt   | in doubt, with one warning                     |
|---------------|-----------------|------------------------------------------------|
| single flight | shares a result | computes, and neither reads nor stores one     |
| `invalidate`  | deletes it      | deletes the result of each key that is left    |
| lock          | takes the key   | takes the key that is left in the first place  |

A lock prefers the places in the order of `Place`. Only a cache that passes `has_fixed_keys` skips
this search, which calls the `KEY_FUNCTION` up to four times.

`python/tests/support/django_tenant_table.py` checks the rule against each way to run async code.
"""

from __future__ import annotations

import asyncio
from enum import Enum, IntEnum, auto
from typing import Callable, NamedTuple, Optional, Union

from .._borrowed import asgiref as asgiref_internals
from .._keys import KeyLike
from .._log import once
from .._runtime.interrupts import raise_if_interrupt
from . import _threads
from ._threads import SyncThread

Keys = list[KeyLike]
# A `KEY_FUNCTION` may raise where it finds no tenant.
Outcome = Union[Keys, Exception]


class Place(IntEnum):
    """Where the keys are made, in the order in which a lock prefers them."""

    #: The sync thread of the caller's request or `async_to_sync`.
    REQUEST_THREAD = auto()
    #: The thread that asgiref starts for the tasks of a request that has ended.
    LATE_THREAD = auto()
    #: The thread of the event loop, as the sync code that started the loop sees it.
    LOOP_THREAD = auto()
    #: The caller's task, for which Django has database connections of its own.
    TASK = auto()
    #: The thread that serves all callers outside a request. It may have an earlier job's tenant.
    SHARED_THREAD = auto()


class Doubt(Enum):
    """Why the tenant is not known. The value is the warning."""

    OUT_OF_REACH = (
        "this task has outlived its request, or the sync code that started it still has asgiref's thread, so the "
        "cache's keys may lack the tenant, and a single flight shares nothing: await the task in the view, or "
        "start it with contextvars.Context().run(asyncio.create_task, job()) and let job() set the tenant in a "
        "context variable. If this is a view, run uvicorn with uvloop or --reset-contextvars"
    )
    TWO_TENANTS = (
        "async code sees two tenants, or one that cache.aget lacks, so a single flight shares nothing, and a lock "
        "gets that of the request's thread, or else of the event loop's: set the tenant in one place, in a request "
        "by sync middleware, and clear it after each job"
    )
    SHARED_BY_TASKS = (
        "outside a request, the tenant is kept on a thread that several tasks share, so it may be another task's, "
        "and a single flight shares nothing: keep the tenant in a context variable"
    )


class Candidates(NamedTuple):
    """What the rule leaves."""

    #: The keys of each tenant that the caller may have. A lock takes the first.
    keys: list[Keys]
    doubt: Optional[Doubt]


async def find_candidates(make: Callable[[], Keys], shares_result: bool) -> Candidates:
    """Applies the rule to the keys that `make` returns."""

    def attempt() -> Outcome:
        try:
            return make()
        except Exception as error:
            raise_if_interrupt(error)
            return error

    asgiref_internals.require()
    asgiref_internals.reveal_inherited_locals()
    # These two come before any `await`, during which another task may change the thread's tenant.
    outcomes = {Place.LOOP_THREAD: asgiref_internals.call_without_loop(attempt), Place.TASK: attempt()}
    has_other_tasks = shares_result and len(asyncio.all_tasks()) > 1
    thread, outcome = await _threads.call_in_sync_thread(attempt)
    if outcome is not None:
        outcomes[_PLACES[thread]] = outcome

    of_request = outcomes.get(Place.REQUEST_THREAD)
    if isinstance(of_request, list) and not shares_result:
        # No other place can change a lock's choice, so a lock saves the thread of step 2.
        return Candidates([of_request], None)

    keys = await _keys_with_tenant(outcomes, attempt)
    doubt = None
    if thread in (SyncThread.LATE, SyncThread.OUT_OF_REACH):
        doubt = Doubt.OUT_OF_REACH
    elif len(keys) > 1:
        doubt = Doubt.TWO_TENANTS
    elif has_other_tasks and thread is not SyncThread.OWN and await _has_thread_a_tenant(outcomes, attempt):
        doubt = Doubt.SHARED_BY_TASKS
    if doubt is not None:
        once(Doubt, doubt.value)
    return Candidates(keys, doubt)


_PLACES = {
    SyncThread.OWN: Place.REQUEST_THREAD,
    SyncThread.LATE: Place.LATE_THREAD,
    SyncThread.SHARED: Place.SHARED_THREAD,
}


async def _keys_with_tenant(outcomes: dict[Place, Outcome], attempt: Callable[[], Outcome]) -> list[Keys]:
    """Step 2 of the rule. Returns each tenant's keys once, in the order of `Place`."""
    in_task = outcomes[Place.TASK]
    if isinstance(in_task, list) and all(outcome == in_task for outcome in outcomes.values()):
        return [in_task]

    without_tenant = await _threads.call_in_new_thread(attempt)
    left: list[Keys] = []
    for place, outcome in sorted(outcomes.items()):
        if isinstance(outcome, Exception) or outcome in left:
            continue
        if outcome != without_tenant or place is Place.REQUEST_THREAD:
            left.append(outcome)
    if left:
        return left

    for place, outcome in sorted(outcomes.items()):
        # The error may hide a tenant. It is expected in the task, where Django refuses queries.
        if isinstance(outcome, Exception) and place is not Place.TASK:
            raise outcome
    assert isinstance(without_tenant, list), "the loop's thread made keys, and they were dropped"
    return [without_tenant]


async def _has_thread_a_tenant(outcomes: dict[Place, Outcome], attempt: Callable[[], Outcome]) -> bool:
    """Step 4 of the rule. A new thread sees the tenant of a context variable, but not that of a
    thread or of its database connection."""
    in_new_thread = await _threads.call_in_new_thread(attempt)
    return any(isinstance(outcome, list) and outcome != in_new_thread for outcome in outcomes.values())
