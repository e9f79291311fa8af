"""Each way to take a lock (interfaces.py) is tried on each kind of deployment (setups.py). It must
pass every scenario there, or be refused at once."""

import asyncio
import contextlib
import threading
import time
import uuid
from functools import partial

import pytest

import redismutex
from contract.interfaces import RUNS, Busy, Caller
from contract.setups import FEATURES, REFUSALS, SETUPS, refusal
from contract.table import check_all, interfaces, reach
from redismutex import (
    BlockTimeExceedError,
    MutexConfigError,
    MutexLockError,
    MutexUnavailableError,
    MutexUnlockError,
    aio,
)
from support.host import ROOT, unix_only
from support.marks import slow_except
from support.relay import Relay
from support.waiting import LONG_LEASE, PATIENCE, done, eventually

pytestmark = unix_only


class Cell:
    """One interface with a key of its own, and a rival that looks at the lock from outside."""

    def __init__(self, interface, caller, rival):
        self.interface, self.caller, self.rival = interface, caller, rival
        self.key = f"app:{uuid.uuid4()}"

    async def hold(self, check=None, wait=PATIENCE, **settings):
        runs = []

        async def body(held):
            runs.append(self.rival.try_acquire(self.key))
            await done(check and check(held))

        await self.interface.hold(self.caller.with_settings(**settings), self.key, wait, body)
        assert runs == [None], "it runs once, and excludes the rival"

    def remaining(self):
        return self.rival.holder(self.key).remaining


async def free(cell):
    await cell.hold()


async def after_a_wait(cell):
    guard, is_releasing = cell.rival.acquire(cell.key), threading.Event()
    (timer := threading.Timer(0.7, lambda: (is_releasing.set(), guard.release()))).start()

    def check(held):
        assert is_releasing.is_set()

    try:
        await cell.hold(check)
    finally:
        timer.join()


async def busy(cell, wait=0.3):
    guard, begin = cell.rival.acquire(cell.key), time.monotonic()
    with pytest.raises((Busy, BlockTimeExceedError, MutexLockError)):
        await cell.hold(wait=wait)
    assert wait <= time.monotonic() - begin < PATIENCE
    guard.release()


async def busy_at_once(cell):
    await busy(cell, wait=0)


async def lease(cell):
    async def check(held):
        for seconds in 900, 300:
            await done(held.extend(seconds))
            eventually(lambda seconds=seconds: seconds - LONG_LEASE < cell.remaining() <= seconds)

    await cell.hold(check)


async def min_hold(cell):
    await cell.hold(min_hold=600)
    assert cell.rival.try_acquire(cell.key) is None and 400 < cell.remaining() < 610
    assert cell.rival.release_by_force(cell.key)


async def refund(cell):
    """The check that follows each flow takes the lock, long before this `min_hold` would end."""
    guards = []

    def check(held):
        held.refund()
        assert cell.rival.try_acquire(cell.key) is None
        guards.append(held)

    await cell.hold(check, min_hold=600)
    with pytest.raises(MutexUnlockError, match=r"refund\(\) before"):
        guards[0].refund()


async def who_holds_it(cell):
    async def check(held):
        asker = cell.caller.mutex(0) if cell.caller.api else cell.rival
        found = await done(asker.holder(cell.key))
        (holder,) = found.holders or [found]
        assert held is None or holder.value == held.value
        # Each server of a quorum records a fence of its own.
        assert held is None or holder.fence == held.fence or len(cell.rival.redis) > 1

    await cell.hold(check)


FLOWS = [free, after_a_wait, busy, busy_at_once, lease, min_hold, refund, who_holds_it]


async def refused(cell, cause):
    begin = time.monotonic()
    with pytest.raises(MutexConfigError, match=cause):
        await cell.hold()
    assert time.monotonic() - begin < PATIENCE


@pytest.mark.parametrize("name", slow_except(SETUPS, "one server"))
def test_each_interface_works_or_is_refused(name, own_server, request):
    setup = SETUPS[name](own_server, request, PATIENCE)
    rival = redismutex.RedisMutex(setup.urls, expiry=10 * LONG_LEASE, block_time=PATIENCE, delay=0.1)

    async def check(interface, way, api, flow):
        async with reach(setup, way, api) as caller:
            cell = Cell(interface, caller, rival)
            await (refused(cell, refusal(name, interface)) if flow is refused else flow(cell))
            # On another thread for asyncio, whose loop may still have a release to send.
            take = partial(rival.acquire, cell.key)
            (await asyncio.to_thread(take) if api is aio else take()).release()

    cells = [
        (f"{row}, {flow.__name__}", api, check(interface, way, api, flow))
        for row, interface, way, api in interfaces(setup.ways)
        for flow in ([refused] if refusal(name, interface) else FLOWS)
        if flow.__name__ not in interface.lacks.split()
    ]
    check_all(cells, threads=16)


def test_manual_says_what_works_where():
    rows = [["set-up", *FEATURES]]
    for name in SETUPS:
        rows.append([name, *("refused" if it in REFUSALS.get(name, [[]])[0] else "yes" for it in FEATURES)])
    head, *lines = (f"| {' | '.join(row)} |\n" for row in rows)
    table = f"{head}{'|---' * len(rows[0])}|\n{''.join(lines)}\n"
    assert table in (ROOT / "docs/reference/platforms.md").read_text().replace("`", "")


@pytest.mark.timed
@pytest.mark.parametrize("call", ["try", "wait", "release"])
def test_call_to_a_silent_server_ends_when_the_manual_says(quiet_server, call):
    """The upper bound leaves room for a busy machine. It still catches a call that waits for its
    lease, or a try that waits twice."""

    async def check(row, interface, api):
        with Relay(quiet_server.port) as relay:
            began, url = [], relay.url + ("?reply_timeout=9" if call == "try" else "")

            async def fall_silent(held=None):
                relay.fall_silent()
                began.append(time.monotonic())

            wait = {"try": 0, "wait": 6, "release": PATIENCE}[call]
            if call != "release":
                await fall_silent()
            # The command line and the decorator only report a failed release.
            succeeds = call == "release" and (not api or row.startswith("decorator"))
            with contextlib.nullcontext() if succeeds else pytest.raises(MutexUnavailableError):
                caller = Caller(api, url if api else [url], {})
                await interface.hold(caller, str(uuid.uuid4()), wait, fall_silent)
            waits = call == "wait" and not row.startswith(("once", "redismutex wait"))
            expected = 9 if call == "try" else 5 if row.startswith("Lock") else 6 if waits else 3
            assert expected - 0.2 < time.monotonic() - began[0] < expected + 8

    # A leader waits without a limit. A result is offered for longer, and `hold` releases unseen.
    others = ("lead",)
    if call == "release":
        others += ("once", "single flight", "redismutex once", "redismutex hold", "redismutex release")
    cells = [
        (row, api, check(row, one, api))
        for row, one, _, api in interfaces(["url"])
        if not row.startswith(others) and one.in_outage != RUNS
    ]
    check_all(cells, threads=len(cells))
