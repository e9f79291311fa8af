"""The table of Django's tenants: each way to run async code and to set its tenant, with each async
entry point. `django_tenant_site.py` has the rows, and `django_tenant_judge.py` judges the cells.

A run without redismutex first shows which tenant the thread, the task and `cache.aget` see. A cell
is wrong if a result leaks that one of them could have kept apart, if the key lacks a tenant on
which they agree, or if the call raises or hangs without a reason.

The gate also varies the cache. With 12 harmless key functions and prefixes, async code must skip
the search. With 28 that only look harmless, such as a shadowed `str`, it must find the tenant.
"""

from __future__ import annotations

import json
import os
import sys
from collections import Counter
from collections.abc import Sequence
from enum import Enum
from pathlib import Path

from support.processes import run_program


class Verdict(Enum):
    RIGHT = "right"
    #: A single flight computed each time, because its tenant was in doubt or its request had ended.
    UNSHARED = "unshared"
    #: The key function raised, as it did for every witness.
    REFUSED = "refused"
    #: The witnesses disagreed, and a lock or `invalidate` did not use the job's tenant.
    AMBIGUOUS = "ambiguous"
    #: No witness saw the tenant, so nothing could have used it.
    INVISIBLE = "invisible"
    #: A tenant got another's result, although a witness could tell them apart.
    LEAK = "leak"
    #: The witnesses agreed on the tenant, and the key was not that tenant's.
    WRONG_KEY = "wrong key"
    RAISES = "raises"


WRONG = {Verdict.LEAK, Verdict.WRONG_KEY, Verdict.RAISES}


def check_rows(url: str, first: int, step: int, names: Sequence[str] = ()) -> None:
    """Plays every `step`th row from the number `first` on, and the rows with these names. Fails if a
    cell is wrong or a row hangs."""
    command = [sys.executable, "-m", "support.django_tenant_judge", str(first), str(step), *names]
    ran = run_program(command, cwd=Path(__file__).parents[1], env={**os.environ, "TEST_URL": url})
    assert ran.returncode == 0, ran.stderr
    cells = [json.loads(line) for line in ran.stdout.splitlines()]
    counts = Counter(verdict for _, verdict, _ in cells)
    print(f"{len(cells)} cells: {dict(counts)}")
    wrong = [f"{verdict}: {name}: {seen}" for name, verdict, seen in cells if Verdict(verdict) in WRONG]
    assert not wrong, "\n".join(wrong)
    assert counts[Verdict.RIGHT.value] > len(cells) / 2, "the witnesses excuse too much"
