"""Time limits that a busy machine does not reach, and ways to wait for a condition or a task."""

from __future__ import annotations

import asyncio
import inspect
import threading
import time
from typing import Any, Callable

# The limit, in seconds, of every wait for something that must happen. A test that passes never
# reaches it.
PATIENCE = 45
# The expiry for a test whose subject is not the end of a lease: no stall of a busy machine ends it.
# It outlasts PATIENCE, so a key that vanishes during a wait was released and has not expired.
LONG_LEASE = 60
# The expiry for a test that waits for a renewal, which comes after 2 s and may be 4 s late.
SHORT_LEASE = 6
# The time between two questions of `wait_for`.
POLL_SECONDS = 0.2
# The settings of a mutex whose times are not the subject of the test.
PATIENT = {"block_time": PATIENCE, "expiry": LONG_LEASE}
# Defines the same names at the top of a script for a child process.
LIMITS = f"""
PATIENCE, LONG_LEASE, SHORT_LEASE = {PATIENCE}, {LONG_LEASE}, {SHORT_LEASE}
PATIENT = dict(block_time=PATIENCE, expiry=LONG_LEASE)
"""


def _pause(began: float) -> float:
    """A long wait polls less often, or its polls would be much of its test's CPU time."""
    return min(max((time.monotonic() - began) / 20, 0.01), 0.05)


def eventually(holds: Callable[[], Any], patience: float = PATIENCE) -> Any:
    """Waits until `holds()` is true and returns what it is; fails after `patience` seconds."""
    began = time.monotonic()
    while not (result := holds()):
        assert time.monotonic() < began + patience, "it did not come about"
        time.sleep(_pause(began))
    return result


def wait_for(holds: Callable[[], Any]) -> None:
    """Like `eventually`, but asks rarely enough for dozens of deployments to wait at once."""
    until = time.monotonic() + PATIENCE
    while not holds():
        assert time.monotonic() < until, "the servers did not get ready"
        time.sleep(POLL_SECONDS)


async def eventually_async(holds: Callable[[], Any]) -> Any:
    """`eventually` for a task: the event loop runs meanwhile."""
    began = time.monotonic()
    while not (result := holds()):
        assert time.monotonic() < began + PATIENCE, "it did not come about"
        await asyncio.sleep(_pause(began))
    return result


async def end_other_tasks() -> None:
    """Ends the background releases, which would reconnect a closed pool and leave a socket open."""
    await asyncio.sleep(0)
    while others := asyncio.all_tasks() - {asyncio.current_task()}:
        for task in others:
            task.cancel()
        await asyncio.wait(others)


class Stopwatch:
    """Counts the time of a `with` block in short sleeps, so that a stall counts as one of them. For
    an upper bound where the alternative is a fixed timeout, which no test can raise above PATIENCE."""

    def __enter__(self) -> Stopwatch:
        self.seconds, self._stop = 0.0, threading.Event()
        self._thread = threading.Thread(target=self._count)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def _count(self) -> None:
        while not self._stop.wait(0.01):
            self.seconds += 0.01


async def done(outcome: Any) -> Any:
    """The result of a call to either API."""
    return await outcome if inspect.isawaitable(outcome) else outcome


def finish(coroutine):
    """Runs a coroutine that never suspends, without an event loop."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("a blocking call has suspended")
