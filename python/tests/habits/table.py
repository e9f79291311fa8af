"""All cells. An interface says how it is written, and so gets every habit of that form."""

from __future__ import annotations

from itertools import chain

from habits.cells import (
    callbacks,
    calls,
    correct,
    decorators,
    guards,
    keys,
    locks,
    order,
    shell,
    tasks,
    transactions,
    web,
)
from habits.preludes import DJANGO

#: The cells of each name in `contract.interfaces.PYTHON`. A test fails if a name is missing.
PYTHON = {
    "acquire": [
        *calls.of_method("acquire", "acquire(KEY)"),
        *calls.of_method("try_acquire", "try_acquire(KEY)", needs_await=True),
        *calls.of_method("adopt", "adopt(KEY, handed_over())"),
    ],
    "acquire_lock": calls.of_method("acquire_lock", "acquire_lock(KEY)"),
    "decorator": decorators.of_decorator("with_redismutex", "URL, KEY"),
    "Lock": locks.of_lock("Lock", "expiry=LONG_LEASE"),
    "Lock with timeout": locks.of_lock("Lock with timeout", "timeout=LONG_LEASE"),
    "re-entrant": calls.of_method("re-entrant", "acquire(KEY)", "reentrant=True"),
    "semaphore": calls.of_method("semaphore", "acquire(KEY)", "limit=2"),
    "read lock": calls.of_method("read lock", "acquire(KEY)", "shared=True"),
    "rate": calls.of_method("rate", "acquire(KEY)", "limit=2, min_hold=LONG_LEASE"),
    "acquire_all": calls.of_method("acquire_all", "acquire_all([KEY, KEY + 'b'])"),
    "single flight": [
        *callbacks.of_method("get_or_compute"),
        *decorators.of_decorator("single_flight", "URL, KEY"),
    ],
    "once": [
        *calls.of_method("once", "once(KEY, 3600)", needs_await=True),
        *decorators.of_decorator("once", "URL, KEY, every=3600"),
    ],
    "lead": callbacks.of_method("lead"),
    '"run"': decorators.of_decorator("with_redismutex", "URL, KEY, on_unavailable='run'", variant=" run"),
    '"compute"': decorators.of_decorator("single_flight", "URL, KEY, on_unavailable='compute'", variant=" compute"),
}

#: The same for `contract.interfaces.COMMANDS`.
COMMANDS = {
    "run": shell.of_wrapper("run", "run"),
    "run --limit": shell.of_wrapper("run --limit", "run --limit 2"),
    "once": shell.of_wrapper("once", "once --every 1h"),
    "hold": shell.HOLD,
    "release": shell.RELEASE,
    "wait": shell.WAIT,
}

DJANGO_CELLS = [
    *calls.of_function("django.cache_lock", "cache_lock(KEY, **PATIENT)", DJANGO),
    *calls.of_function("django.atomic", "cache_lock(KEY, atomic=True, **PATIENT)", DJANGO),
    *calls.of_function("django.acache_lock", "acache_lock(KEY, **PATIENT)", DJANGO, is_async=True),
    *decorators.of_decorator("with_cache_lock", "KEY", DJANGO),
    *decorators.of_decorator("cache_single_flight", "KEY", DJANGO, lock_key="KEY + ':single-flight'"),
]

CELLS = [
    *chain.from_iterable(PYTHON.values()),
    *chain.from_iterable(COMMANDS.values()),
    *DJANGO_CELLS,
    *guards.CELLS,
    *locks.CELLS,
    *decorators.CELLS,
    *order.CELLS,
    *web.CELLS,
    *transactions.CELLS,
    *tasks.CELLS,
    *keys.CELLS,
    *correct.CELLS,
]
