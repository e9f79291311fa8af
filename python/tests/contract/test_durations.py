"""Each interface passes its durations to the core unchanged.

A waiter's entry in the queue states its lease, its `block_time` and its `delay`, so these tests need
no clock. docs/internals/protocol.md has the format.
"""

import threading
from typing import NamedTuple

import pytest

from contract.interfaces import Caller
from contract.table import check_all, interfaces
from redismutex import RedisMutex, aio
from support.waiting import LONG_LEASE, PATIENCE, done, eventually

# They differ from each other and from all defaults.
BLOCK_TIME = 3 * PATIENCE + 1
EXPIRY = 5 * LONG_LEASE + 3
MAX_HOLD = 3 * LONG_LEASE + 7
DELAY = 0.7
#: A waiter's id is its `block_time` in seconds times this, plus a counter.
ID_PER_SECOND = 10**14


class Entry(NamedTuple):
    lease_ms: int
    #: The waiter's channel, or for one that polls, minus the milliseconds that the server keeps it.
    delivery: str
    block_time: int


async def nothing(_):
    pass


async def entry_of(server, name, wait_for_lock):
    """The queue entry with which `wait_for_lock()` waits for the lock `name`."""
    guard = RedisMutex(server.url, expiry=LONG_LEASE, renew=True).acquire(name)
    found = []

    def read_and_release():
        with guard, server.client(decode_responses=True) as client:
            found.extend(eventually(lambda: client.zrange(f"redismutex:{{{name}}}:queue", 0, 0)))

    reader = threading.Thread(target=read_and_release)
    reader.start()
    try:
        await wait_for_lock()
    finally:
        reader.join()
    lease_ms, _, _, delivery, waiter_id, _ = found[0].split(" ", 5)
    return Entry(int(lease_ms), delivery, int(waiter_id) // ID_PER_SECOND)


def check_each(server, cell, is_selected, **settings):
    """Awaits `cell(name, interface, caller)` for the selected interfaces, on both transports."""
    cells = []
    for name, interface, way, api in interfaces(["url", "client"]):
        if way == "url":
            caller = Caller(api, server.url if api else [server.url], settings, expiry=EXPIRY)
        else:
            caller = Caller(api, server.client(), {"transport": "client", **settings}, expiry=EXPIRY)
        # Both kinds of client get the same settings, and an asyncio one only polls.
        if is_selected(name, interface, api) and (way, api) != ("client", aio):
            cells.append((name, api, cell(name, interface, caller)))
    check_all(cells, threads=4)


def test_block_time_and_expiry_reach_the_server(quiet_server):
    async def cell(name, interface, caller):
        entry = await entry_of(quiet_server, name, lambda: interface.hold(caller, name, BLOCK_TIME, nothing))
        has_no_limit = name.startswith("lead") or entry.delivery.startswith("-")
        assert entry.block_time == (0 if has_no_limit else BLOCK_TIME)
        # A `Lock` with a long timeout queues for a short lease, and extends that after the grant.
        assert entry.lease_ms == EXPIRY * 1000 or name.startswith("Lock with timeout")

    check_each(quiet_server, cell, lambda name, *_: name != "redismutex wait")


def test_delay_reaches_the_server(quiet_server):
    quiet_server.admin().execute_command("ACL", "SETUSER", "default", "-subscribe")

    async def cell(name, interface, caller):
        caller = caller.with_settings(**{"sleep" if name.startswith("Lock") else "delay": DELAY})
        entry = await entry_of(quiet_server, name, lambda: interface.hold(caller, name, BLOCK_TIME, nothing))
        assert -int(entry.delivery) == pytest.approx(3000 * DELAY + 1000, abs=1)

    # The command line has no such setting.
    check_each(quiet_server, cell, lambda name, interface, api: api is not None)


def test_max_hold_limits_an_extension(quiet_server, quiet_conn):
    async def cell(name, interface, caller):
        async def body(held):
            await done(held.extend(EXPIRY))
            assert quiet_conn.pttl(name) / 1000 == pytest.approx(MAX_HOLD, abs=PATIENCE)

        await interface.hold(caller, name, PATIENCE, body)

    def can_extend(name, interface, api):
        return "lease" not in interface.lacks and not name.startswith("Lock with timeout")

    check_each(quiet_server, cell, can_extend, max_hold=MAX_HOLD, renew=True)
