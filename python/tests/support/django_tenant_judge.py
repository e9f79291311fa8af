"""A program that plays rows of `django_tenant_site.py` with each async entry point, and prints each
cell as a line of JSON. `django_tenant_table.py` starts it.

The judge knows nothing of redismutex's rule. It first plays the row without redismutex, and asks
four witnesses which tenant they see. Their answers say what an entry point could have known.
"""

from __future__ import annotations

import asyncio
import faulthandler
import json
import logging
import os
import sys
import uuid
from collections.abc import Callable
from dataclasses import dataclass

import redis

from redismutex.django import acache_lock, cache_single_flight, with_cache_lock
from support import django_tenant_site as site
from support.django_tenant_site import Job, Row, Setter, Store, play
from support.django_tenant_table import Verdict
from support.waiting import LONG_LEASE, PATIENCE, PATIENT

ADMIN = redis.Redis.from_url(os.environ["TEST_URL"], decode_responses=True)


async def ask_witnesses(job: Job) -> dict[str, str | None]:
    loop = asyncio.get_running_loop()
    asyncio._set_running_loop(None)
    in_thread = site.tenant_here()
    asyncio._set_running_loop(loop)
    return {
        "thread": in_thread,
        "task": site.tenant_here(),
        "aget": await site.tenant_of_aget() if site.row.runner.has_aget else None,
        "view": job.tenant_in_view,
    }


@dataclass(frozen=True)
class Evidence:
    """What the witnesses of a row prove."""

    #: What the key of the job "a" should have as its tenant.
    expected: str
    #: One witness sees the right tenant in each job, so a leak can be avoided.
    is_visible: bool
    #: No witness sees another tenant, so only the right key will do.
    is_clear: bool
    #: The key function raises for every witness.
    may_raise: bool

    @staticmethod
    def of(row: Row) -> Evidence:
        if row.store is Store.NOT_IN_KEY:
            return Evidence("None", is_visible=False, is_clear=True, may_raise=False)
        if row.setter is Setter.NOBODY:
            return Evidence("None", is_visible=True, is_clear=False, may_raise=False)
        a, b = (job.value for job in play("ab", ask_witnesses))
        in_sight = [{seen["thread"], seen["task"], seen["aget"]} - {None} for seen in (a, b)]
        is_clear = in_sight == [{"a"}, {"b"}] and a["view"] in (None, "a") and b["view"] in (None, "b")
        runner = row.runner
        has_own_thread = runner.has_aget and not runner.uses_shared_thread and not runner.outlives_view
        if has_own_thread and a["aget"] != "a":
            # For the rest of Django, this request has no tenant.
            is_clear = False
        return Evidence(
            "a",
            is_visible=any(a[witness] == "a" and b[witness] == "b" for witness in a),
            is_clear=is_clear,
            may_raise=row.store is Store.REQUIRED and not in_sight[0],
        )

    def of_errors(self, jobs: list[Job]) -> Verdict | None:
        errors = {job.error for job in jobs} - {None}
        if not errors:
            return None
        return Verdict.REFUSED if self.may_raise and errors == {"NoTenant"} else Verdict.RAISES

    def of_key(self, is_right: bool) -> Verdict:
        if is_right:
            return Verdict.RIGHT
        if self.is_clear:
            return Verdict.WRONG_KEY
        return Verdict.AMBIGUOUS if self.is_visible else Verdict.INVISIBLE


async def echo(value: str) -> str:
    return value


def tenants_on_server(key: str) -> list[str]:
    return sorted({site.tenant_in(name) for name in ADMIN.keys(f"*<*{key}*")})


def judge_flight(evidence: Evidence, key: str) -> tuple[Verdict, object]:
    flight = cache_single_flight(lambda *_: key, ttl=LONG_LEASE, **PATIENT)(echo)
    jobs = play("aba", lambda job: flight(f"{job.tenant}{job.number}"))
    if verdict := evidence.of_errors(jobs):
        return verdict, [job.error for job in jobs]
    results = [job.value for job in jobs]
    stored = tenants_on_server(key)
    seen = f"{results}, stored for {stored}"
    if site.row.setter is Setter.NOBODY and "old" in stored:
        return Verdict.LEAK, seen
    if evidence.expected == "a" and any(not job.value.startswith(job.tenant) for job in jobs):
        return Verdict.LEAK if evidence.is_visible else Verdict.INVISIBLE, seen
    if results[2] == "a0" and evidence.expected in stored:
        return Verdict.RIGHT, seen
    has_shared_nothing = results == ["a0", "b1", "a2"] and not stored
    # The other task could have replaced a tenant that is kept on a thread.
    may_be_replaced = site.row.runner.has_other_task and site.row.store in site.STORES_ON_A_THREAD
    has_reason = site.row.runner.outlives_view or may_be_replaced or not evidence.is_clear
    return Verdict.UNSHARED if has_shared_nothing and has_reason else Verdict.WRONG_KEY, seen


def judge_invalidate(evidence: Evidence, key: str) -> tuple[Verdict, object]:
    decorator = cache_single_flight(lambda *_: key, ttl=LONG_LEASE, **PATIENT)

    def in_sync_code(value: str) -> str:
        site.choose_language()
        site.enter(None if site.row.setter is Setter.NOBODY else "a")
        return decorator(lambda: value)()

    site.in_new_thread(lambda: in_sync_code("before"))
    (job,) = play("a", lambda _: decorator(echo).invalidate())
    result = site.in_new_thread(lambda: in_sync_code("after"))
    return evidence.of_errors([job]) or evidence.of_key(result == "after"), job.error or result


def judge_lock(evidence: Evidence, locked_tenants: Callable[..., object]) -> tuple[Verdict, object]:
    (job,) = play("a", locked_tenants)
    return evidence.of_errors([job]) or evidence.of_key(job.value == [evidence.expected]), job.error or job.value


def judge_block(evidence: Evidence, key: str) -> tuple[Verdict, object]:
    async def locked_tenants(_: Job) -> list[str]:
        async with acache_lock(key, **PATIENT) as guard:
            return [site.tenant_in(guard.key)]

    return judge_lock(evidence, locked_tenants)


def judge_decorator(evidence: Evidence, key: str) -> tuple[Verdict, object]:
    @with_cache_lock(key, **PATIENT)
    async def locked_tenants(_: Job) -> list[str]:
        return tenants_on_server(key)

    return judge_lock(evidence, locked_tenants)


ENTRY_POINTS = {
    "cache_single_flight": judge_flight,
    "invalidate": judge_invalidate,
    "acache_lock": judge_block,
    "with_cache_lock": judge_decorator,
}


def main(first: str, step: str, *names: str) -> None:
    """Plays every `step`th row from the number `first` on, and the rows with these names."""
    logging.getLogger("redismutex").setLevel(logging.ERROR)
    by_name = {str(row): row for row in site.rows()}
    for name in [*list(by_name)[int(first) :: int(step)], *names]:
        site.row = by_name[name]
        print(name, file=sys.stderr)
        faulthandler.dump_traceback_later(PATIENCE, exit=True)
        evidence = Evidence.of(site.row)
        for entry_point, judge in ENTRY_POINTS.items():
            verdict, seen = judge(evidence, uuid.uuid4().hex)
            print(json.dumps([f"{name} | {entry_point}", verdict.value, str(seen)]))


if __name__ == "__main__":
    main(*sys.argv[1:])
