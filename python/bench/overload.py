"""Measures how redismutex and redis-py's lock recover from a stall behind a proxy with a limited rate.

With redismutex and redis-py installed, run `python python/bench/overload.py`. It prints the rows
for the section "Overload" of docs/internals/benchmarks.md, which describes the method.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import logging
import math
import os
import random
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from typing import NamedTuple, Protocol

import redis
import redis.asyncio
from redis.asyncio.lock import Lock as RedisPyLock

import redismutex
import redismutex.aio

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

from support.servers import Server

HOST = "127.0.0.1"
#: A call is an acquire and a release, so the calls use half of the relay's capacity.
REQUESTS_PER_SECOND = 200
CALLS_PER_SECOND = 50
HELD_LOCKS = 20
DEADLINE_SECONDS = 1
LEASE_SECONDS = 7
SETUP_SECONDS = 3
CALM_SECONDS = 5
STALL_SECONDS = 3
AFTER_STALL_SECONDS = 30
#: The relay makes up for a timer that is late by this much, so that a busy machine keeps the rate.
CATCH_UP_SECONDS = 0.05
TABLE_HEAD = """\
| run | library | held locks lost | first success | last failure | failed calls | requests for each call | CPU |
|--:|---|--:|--:|--:|--:|--:|--:|"""


class Relay:
    """Forwards a limited number of requests a second. Its connections take turns.

    The relay of the tests passes bytes in a thread for each connection. This one must parse the
    requests to count them, and serves all connections from one queue."""

    def __init__(self, server_port: int) -> None:
        self._server_port = server_port
        self._turn = asyncio.Lock()
        self._free_at = 0.0
        #: When each request was forwarded.
        self.forwarded: list[float] = []
        self.stall_begins = math.inf

    async def serve(self, client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        server, to_server = await asyncio.open_connection(HOST, self._server_port)
        replies = asyncio.create_task(copy(server, to_client))
        try:
            with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError, asyncio.CancelledError):
                while True:
                    request = await read_request(client)
                    await self._wait_for_turn()
                    to_server.write(request)
        finally:
            replies.cancel()
            to_server.close()
            to_client.close()

    async def _wait_for_turn(self) -> None:
        async with self._turn:
            due = max(self._free_at, time.monotonic() - CATCH_UP_SECONDS)
            stall_ends = self.stall_begins + STALL_SECONDS
            if self.stall_begins <= due < stall_ends:
                due = stall_ends
            await sleep_until(due)
            self._free_at = due + 1 / REQUESTS_PER_SECOND
            self.forwarded.append(due)


async def read_request(reader: asyncio.StreamReader) -> bytes:
    """Reads one array of bulk strings."""
    request = await reader.readuntil(b"\r\n")
    for _ in range(int(request[1:])):
        header = await reader.readuntil(b"\r\n")
        request += header + await reader.readexactly(int(header[1:]) + len(b"\r\n"))
    return request


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(ConnectionError):
        while data := await reader.read(65536):
            if not writer.is_closing():
                writer.write(data)


async def sleep_until(when: float) -> None:
    await asyncio.sleep(when - time.monotonic())


class Library(Protocol):
    async def lock_and_release(self, key: str) -> None: ...

    async def hold(self, key: str) -> Callable[[], bool]:
        """Takes a lock and keeps it renewed. The result tells whether it is known to be lost."""


class Redismutex:
    def __init__(self, url: str) -> None:
        self._mutex = redismutex.aio.RedisMutex(url, expiry=LEASE_SECONDS, renew=True)

    async def lock_and_release(self, key: str) -> None:
        async with self._mutex.acquire(key):
            pass

    async def hold(self, key: str) -> Callable[[], bool]:
        guard = await self._mutex.acquire(key)
        return lambda: not guard.is_valid()


class RedisPy:
    def __init__(self, url: str) -> None:
        pool = redis.asyncio.BlockingConnectionPool.from_url(url)
        self._callers = redis.asyncio.Redis(connection_pool=pool)
        # Renewals have a client of their own, so that they never wait for the callers' pool.
        self._renewals = redis.asyncio.Redis.from_url(url)

    async def lock_and_release(self, key: str) -> None:
        async with self._callers.lock(key, timeout=LEASE_SECONDS):
            pass

    async def hold(self, key: str) -> Callable[[], bool]:
        lock = self._renewals.lock(key, timeout=LEASE_SECONDS)
        await lock.acquire()
        return asyncio.create_task(self._renew_until_lost(lock)).done

    async def _renew_until_lost(self, lock: RedisPyLock) -> None:
        due = time.monotonic() + LEASE_SECONDS / 3
        while True:
            await sleep_until(due)
            sent = time.monotonic()
            try:
                await lock.reacquire()
            except redis.exceptions.LockNotOwnedError:
                return
            except redis.RedisError:
                due = time.monotonic() + 0.1
            else:
                due = sent + LEASE_SECONDS / 3


LIBRARIES: dict[str, Callable[[str], Library]] = {"redismutex": Redismutex, "redis-py": RedisPy}


class Call(NamedTuple):
    begun: float
    ended: float
    has_succeeded: bool


class Outcome(NamedTuple):
    calls: list[Call]
    lost_locks: int
    #: The share of one core that the service has used since the calls began.
    cpu_share: float


async def call(library: Library, key: str) -> Call:
    begun = time.monotonic()
    try:
        await asyncio.wait_for(library.lock_and_release(key), DEADLINE_SECONDS)
    except (asyncio.TimeoutError, redismutex.MutexError, redis.RedisError):
        return Call(begun, time.monotonic(), has_succeeded=False)
    return Call(begun, time.monotonic(), has_succeeded=True)


async def run_service(library: Library, server_url: str, stall_begins: float, seed: int) -> Outcome:
    held = {key: await library.hold(key) for key in held_keys()}
    due = stall_begins - CALM_SECONDS
    if time.monotonic() > due:
        raise RuntimeError("the service took too long to start: the machine is too busy")
    cpu_before = time.process_time()
    arrivals = random.Random(seed)
    calls: list[Awaitable[Call]] = []
    while due < stall_begins + STALL_SECONDS + AFTER_STALL_SECONDS:
        await sleep_until(due)
        calls.append(asyncio.create_task(call(library, f"order:{len(calls)}")))
        due += arrivals.expovariate(CALLS_PER_SECOND)
    ended_calls = await asyncio.gather(*calls)
    cpu_share = (time.process_time() - cpu_before) / (CALM_SECONDS + STALL_SECONDS + AFTER_STALL_SECONDS)
    # Ask while `held` is alive, because a guard that is collected releases its lock.
    with redis.Redis.from_url(server_url) as server:
        lost = sum(is_lost() or not server.exists(key) for key, is_lost in held.items())
    return Outcome(ended_calls, lost, cpu_share)


def held_keys() -> list[str]:
    return [f"held:{number}" for number in range(HELD_LOCKS)]


def service_process(name: str, relay_url: str, server_url: str, stall_begins: float, seed: int) -> Outcome:
    logging.disable()
    return asyncio.run(run_service(LIBRARIES[name](relay_url), server_url, stall_begins, seed))


async def measure(name: str, seed: int) -> str:
    """Runs one library with a server, a relay and a process of its own, and returns its row."""
    loop = asyncio.get_running_loop()
    with contextlib.ExitStack() as stack:
        server = Server("--logfile", os.devnull, patient=False)
        stack.callback(server.end)
        relay = Relay(server.port)
        listener = await asyncio.start_server(relay.serve, HOST, 0, backlog=1024)
        stack.callback(listener.close)
        url = f"redis://{HOST}:{listener.sockets[0].getsockname()[1]}/1"
        process = stack.enter_context(ProcessPoolExecutor(1, get_context("spawn")))
        # The process imports both libraries before its first job.
        await loop.run_in_executor(process, held_keys)
        relay.stall_begins = time.monotonic() + SETUP_SECONDS + CALM_SECONDS
        outcome = await loop.run_in_executor(
            process, service_process, name, url, server.url, relay.stall_begins, seed
        )
    return row(name, relay, outcome)


def row(name: str, relay: Relay, outcome: Outcome) -> str:
    calls = outcome.calls
    stall_ends = relay.stall_begins + STALL_SECONDS
    if any(it.ended < relay.stall_begins and not it.has_succeeded for it in calls):
        raise RuntimeError("a call failed before the stall: the machine is too busy")
    successes = [it.ended for it in calls if it.has_succeeded and it.begun >= stall_ends]
    first_success = f"{min(successes) - stall_ends:.1f} s" if successes else "never"
    failures = [it.ended for it in calls if not it.has_succeeded]
    failing_for = max([stall_ends, *failures]) - stall_ends
    last_failure = f"{failing_for:.1f} s" if failing_for < AFTER_STALL_SECONDS - DEADLINE_SECONDS else "at the end"
    requests = sum(when >= relay.stall_begins for when in relay.forwarded)
    later_calls = sum(it.begun >= relay.stall_begins for it in calls)
    return (
        f"| {name} | {outcome.lost_locks} | {first_success} | {last_failure} "
        f"| {len(failures)} of {len(calls)} | {requests / later_calls:.1f} | {outcome.cpu_share * 100:.0f} % |"
    )


async def main(runs: int) -> None:
    print(f"redismutex {redismutex.__version__}, redis-py {redis.__version__}\n")
    print(TABLE_HEAD)
    for run in range(1, runs + 1):
        for line in await asyncio.gather(*(measure(name, seed=run) for name in LIBRARIES)):
            print(f"| {run} {line}", flush=True)
    print(f"\nThe machine's load was {os.getloadavg()[0]:.1f}.")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3, help="how often to measure (default: 3)")
    asyncio.run(main(parser.parse_args().runs))
