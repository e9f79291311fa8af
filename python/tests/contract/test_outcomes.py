"""Whenever an outage or a loss comes, the caller of each interface can tell whether its work ran.

Each test is one moment. Its cells run side by side in the process of `outcomes`."""

import json
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from support.host import unix_only
from support.marks import slow_except
from support.waiting import LONG_LEASE, PATIENCE, SHORT_LEASE

pytestmark = [unix_only, pytest.mark.timed]

#: The lease of a cell that waits for its end. It is renewed until the outage begins.
LEASE = 2 * SHORT_LEASE
#: These try to store their record or result for as long as their lease lasts.
STORING = ("once", "single flight", "redismutex once")
OPTIONAL = ('"run"', '"compute"')
#: These report a loss to no caller. A leader campaigns again (`test_endings`), and `hold` signals
#: its script (the command line's tests).
WITHOUT_A_CALLER = ("lead", "redismutex hold", "redismutex release")


def check(server, disturb, promised, *, lease=LONG_LEASE, wait=PATIENCE, timeout=SHORT_LEASE, left_out=()):
    """Calls `disturb` while all cells work. `promised` gives the runs and the outcome of a cell."""
    plan = {
        "url": server.url_with(socket_timeout=timeout),
        "wait": wait,
        "lease": lease,
        "leases": dict.fromkeys(STORING, LEASE),
        "left_out": left_out,
    }
    command = [sys.executable, "-m", "contract.outcomes", json.dumps(plan)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, cwd=Path(__file__).parents[1], **pipes) as callers, ThreadPoolExecutor() as pool:
        try:
            assert pool.submit(callers.stdout.readline).result(2 * PATIENCE) == "working\n"
            disturb()
            print(file=callers.stdin, flush=True)
            cells = json.loads(pool.submit(callers.stdout.readline).result(2 * PATIENCE))
        finally:
            callers.kill()
    wrong = [
        f"{', '.join(words)}: {runs, outcome}, not {promised(*words)}"
        for words, runs, outcome in cells
        if (runs, outcome) != promised(*words)
    ]
    print(f"{len(wrong)} of {len(cells)} cells are wrong")
    assert cells and not wrong, "\n".join(wrong)


def ignores_a_loss(name, form):
    return name in OPTIONAL or form == "on_lost=log"


def test_work_does_not_start_in_an_outage(quiet_server):
    def promised(name, *_):
        if name in OPTIONAL:
            return 1, "result"
        # A leader waits until it is stopped.
        return 0, "Busy()" if name == "lead" else "unavailable"

    quiet_server.kill()
    check(quiet_server, lambda: None, promised, wait=1)


@pytest.mark.parametrize("outage", slow_except(["SIGKILL", "SIGSTOP"], "SIGKILL"))
def test_work_that_ends_within_its_lease_is_a_success(quiet_server, outage):
    def promised(name, form, *_):
        if ignores_a_loss(name, form):
            return 1, "result"
        # docs/reference/errors.md names these exceptions.
        if form == "explicit" or name.startswith(("Lock", "single flight", "redismutex release")):
            return 1, "unavailable"
        return 1, "lost" if name == "once" else "result"

    check(quiet_server, lambda: quiet_server.signal(outage), promised)


def test_work_whose_key_was_deleted_gets_a_loss(quiet_server, quiet_conn):
    def delete_locks():
        quiet_conn.delete(*(key for key in quiet_conn.scan_iter() if not key.startswith(b"redismutex")))

    def promised(name, form, *rest):
        reads_no_reply = form == "no wait for the release" and "native" in rest
        return 1, "result" if reads_no_reply or ignores_a_loss(name, form) else "lost"

    # No renewal may find the loss first, which it would for a release that reads no reply.
    check(quiet_server, delete_locks, promised, lease=10 * LONG_LEASE, timeout=PATIENCE, left_out=WITHOUT_A_CALLER)


def test_work_that_outlasts_its_lease_in_an_outage_gets_a_loss(quiet_server):
    def outlast_the_lease():
        quiet_server.kill()
        time.sleep(LEASE + 1)

    def promised(name, form, *_):
        # As in redis-py, only the server decides whether a `Lock` was still owned.
        if name.startswith("Lock"):
            return 1, "unavailable"
        return 1, "result" if ignores_a_loss(name, form) else "lost"

    check(quiet_server, outlast_the_lease, promised, lease=LEASE, left_out=WITHOUT_A_CALLER)
