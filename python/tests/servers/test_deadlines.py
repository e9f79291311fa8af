"""Callers that give up at a deadline do not make a stall of the server last longer.

A call takes a new step when one of the core's time limits ends, such as scheduling another
connection. A deadline at that moment cancels the call in the middle of the step.
"""

from __future__ import annotations

import asyncio
import time
from functools import partial

import pytest

from redismutex import MutexUnavailableError, aio
from support.host import unix_only
from support.waiting import LONG_LEASE, PATIENCE

pytestmark = [pytest.mark.timed, unix_only]

# The limits of the core's time_limits.rs, outage.rs and connecting.rs for one server, in seconds,
# with the default `reply_timeout`.
LIMITS = (
    0.25,  # The back-off between attempts to connect.
    0.5,  # The interval between connections, and between probes.
    1,  # A late reply, the last reply, silence, and the longest back-off.
    2,  # One address, and the window for retries.
    3,  # `reply_timeout`, and how long a failure counts.
    5,  # A step of the system, and how long an unanswered request counts.
)
# Far below CALL_INTERVAL, so that a call is cancelled before the next one reaches the limit.
NEAR = 0.005
CALL_INTERVAL = 0.02
# Calls arrive for this long after the stall has begun.
ARRIVALS = 1.5
# The stall outlasts one deadline by this much, so that all these calls are cancelled.
STALL_BEYOND_DEADLINE = 2
# The cells begin one after another, so that their calls do not compete for the processor.
CELL_INTERVAL = 0.7
# Locks return at once. If each cancelled call delayed the next connection by one back-off, they
# would return after about 10 s.
RECOVERY = 3
HELD_LOCKS = 3
# One of this many calls during the stall asks for a held lock, and so joins its queue.
CALLS_PER_WAITER = 4
# One for the callers, and one for the renewals.
CONNECTIONS = 2
# An acquire and a release, and one repeat of each after the silence. A call cannot tell whether an
# acquire on a silent connection will still run, so it repeats the release until LONG_LEASE is over.
# The back-off doubles from 0.25 s, which allows eight such repeats.
REQUESTS_PER_CALL = 4 + 8


class Callers:
    """A stream of calls, each of which takes and releases a lock within the deadline."""

    def __init__(self, mutex, deadline):
        self.mutex = mutex
        self.deadline = deadline
        self.calls = []
        self.cancelled = 0
        #: When the latest of the successful calls began.
        self.last_granted = 0.0

    async def call_for(self, seconds):
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            is_waiter = len(self.calls) % CALLS_PER_WAITER == 0
            await self._begin_call("held:0" if is_waiter else self._free_key())

    async def call_until_granted(self):
        """Returns how long it took until a new call succeeded."""
        since = time.monotonic()
        while self.last_granted < since and time.monotonic() < since + PATIENCE:
            await self._begin_call(self._free_key())
        return time.monotonic() - since

    def _free_key(self):
        return f"order:{len(self.calls)}"

    async def _begin_call(self, key):
        self.calls.append(asyncio.create_task(self._call(key)))
        await asyncio.sleep(CALL_INTERVAL)

    async def _call(self, key):
        begun = time.monotonic()
        try:
            await asyncio.wait_for(self.lock_and_release(key), self.deadline)
        except MutexUnavailableError:
            pass
        except asyncio.TimeoutError:
            self.cancelled += 1
        else:
            self.last_granted = max(self.last_granted, begun)

    async def lock_and_release(self, key):
        async with self.mutex.acquire(key):
            pass


def script_calls(client):
    stats = client.info("commandstats")
    return sum(stats.get(f"cmdstat_{name}", {}).get("calls", 0) for name in ("eval", "evalsha"))


async def until(holds, what):
    """Polls slowly, because all cells share one event loop."""
    end = time.monotonic() + PATIENCE
    while not holds():
        assert time.monotonic() < end, f"waited in vain until {what}"
        await asyncio.sleep(0.2)


async def until_renewed(guards):
    """A lease that is still valid may yet be lost, unless renewals work again."""
    ends = [guard.remaining() + time.monotonic() + 0.1 for guard in guards]

    def are_renewed():
        assert all(guard.is_valid() for guard in guards), "a held lock was lost"
        return all(time.monotonic() + guard.remaining() > end for guard, end in zip(guards, ends))

    await until(are_renewed, "the held locks are renewed")


class Cell:
    """One deadline, with a server and connections of its own."""

    def __init__(self, server, deadline):
        self.server = server
        self.deadline = deadline
        self.stall = deadline + STALL_BEYOND_DEADLINE
        self.client = server.client(socket_timeout=PATIENCE)
        # Mutexes with one URL share their connections. Without batches, the server counts each
        # request.
        mutex = partial(aio.RedisMutex, server.url_with(batch="false"), renew=True, block_time=PATIENCE)
        self.callers = Callers(mutex(expiry=LONG_LEASE), deadline)
        # A renewal is due after a third of the lease, and the rest outlasts stall and recovery.
        self.holder = mutex(expiry=(self.stall + RECOVERY) * 1.5)

    async def connect(self):
        """Also loads the scripts. It blocks the event loop, so no cell may have begun."""
        await self.callers.lock_and_release("first")
        self.requests_before = script_calls(self.client)

    async def check(self, delay):
        await asyncio.sleep(delay)
        callers = self.callers
        held = [await self.holder.acquire(f"held:{number}") for number in range(HELD_LOCKS)]

        self.server.signal("SIGSTOP")
        await asyncio.gather(callers.call_for(ARRIVALS), asyncio.sleep(self.stall))
        self.server.signal("SIGCONT")
        recovery = await callers.call_until_granted()
        await asyncio.gather(*callers.calls)
        assert recovery < RECOVERY, f"locks returned after {recovery:.1f} s"
        assert callers.cancelled, "no call has reached its deadline"

        await until_renewed(held)
        await until(lambda: not self.client.keys("order:*"), "the cancelled calls have released")
        await until(lambda: not self.client.keys("*:queue"), "the cancelled calls have left the queue")
        await until(lambda: len(self.client.client_list()) - 1 <= CONNECTIONS, "spare connections close")
        requests = script_calls(self.client) - self.requests_before
        calls = len(callers.calls)
        assert requests <= calls * REQUESTS_PER_CALL, f"{requests} requests for {calls} calls"
        for guard in held:
            await guard.release()


@pytest.mark.slow
async def test_deadline_near_a_time_limit_does_not_prolong_a_stall(own_server):
    cells = [Cell(own_server(patient=False), limit + offset) for limit in LIMITS for offset in (-NEAR, 0, NEAR)]
    for cell in cells:
        await cell.connect()
    # The longest cells begin first.
    cells.reverse()
    checks = [cell.check(delay=number * CELL_INTERVAL) for number, cell in enumerate(cells)]
    errors = await asyncio.gather(*checks, return_exceptions=True)
    failed = [f"{cell.deadline:.3f} s: {error!r}" for cell, error in zip(cells, errors) if error]
    assert not failed, "these deadlines failed:\n" + "\n".join(failed)
