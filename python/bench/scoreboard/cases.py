"""The faults that the scoreboard tests. The cases work with any library, through holder.py.

Each case returns whether the lock behaved correctly, and a description of what happened. Its
docstring is the title of its row in docs/internals/benchmarks.md.
"""

from __future__ import annotations

import contextlib
import os
import queue
import signal
import subprocess
import threading
import time
from collections.abc import Callable
from typing import NamedTuple, Optional

import redis
from proxy import Proxy

from support.servers import Server

KEY = "scoreboard"
#: Seconds of slack for a process to wake up on a busy machine.
SLACK = 2.0
#: Seconds between two waiters, in which the first must have asked for the lock.
ARRIVAL_GAP = 0.15
#: Seconds for which the grant of a cancelled acquire is held back.
REPLY_DELAY = 0.5
#: The lease in seconds that an outage of half its length must not end.
OUTAGE_LEASE = 4


class MissingFeature(Exception):
    """The library lacks the feature under test."""


class OutputLine(NamedTuple):
    """A line that a holder process printed, and when it arrived by `time.monotonic`."""

    by: Holder
    what: str
    at: float


class Holder:
    """A process with one lock; see holder.py."""

    def __init__(self, command: list[str], environment: dict[str, str], said: queue.Queue[OutputLine]) -> None:
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(
            command, env=environment, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, text=True
        )
        self._own: queue.Queue[OutputLine] = queue.Queue()
        self._all = said
        self._listener = threading.Thread(target=self._listen, daemon=True)
        self._listener.start()

    def _listen(self) -> None:
        for line in self.process.stdout or ():
            said = OutputLine(self, line.strip(), time.monotonic())
            self._own.put(said)
            self._all.put(said)

    def says(self, patience: float = 10) -> Optional[str]:
        """The process's next line; `None` if it prints nothing for `patience` seconds."""
        try:
            what = self._own.get(timeout=patience).what
        except queue.Empty:
            return None
        if what == "missing":
            raise MissingFeature
        return what

    def go(self) -> None:
        assert self.process.stdin
        with contextlib.suppress(OSError):
            self.process.stdin.write("\n")
            self.process.stdin.flush()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        self._listener.join()
        for pipe in (self.process.stdin, self.process.stdout):
            # Closing stdin fails if the process died before a buffered line was sent.
            with contextlib.suppress(OSError):
                if pipe:
                    pipe.close()


class Testbed:
    """A fresh server, and the holder processes of one library."""

    def __init__(self, command: list[str], environment: dict[str, str]) -> None:
        self._command, self._environment = command, environment
        self.server = Server(patient=False)
        self.admin: redis.StrictRedis = self.server.client(decode_responses=True)
        self.said: queue.Queue[OutputLine] = queue.Queue()
        self._started: list[Holder] = []
        self._proxies = contextlib.ExitStack()

    def holder(
        self, lease: Optional[float], wait: Optional[float] = 5, task: str = "hold", url: str = "", key: str = KEY
    ) -> Holder:
        """Starts a holder process, which then waits for `go()`."""
        times = ["-" if it is None else str(it) for it in (lease, wait)]
        command = [*self._command, url or self.server.url, key, *times, task]
        holder = Holder(command, self._environment, self.said)
        self._started.append(holder)
        said = holder.says(30)
        assert said == "ready", said
        return holder

    def held(self, lease: Optional[float], wait: Optional[float] = 5, task: str = "hold", url: str = "") -> Holder:
        holder = self.holder(lease, wait, task, url)
        holder.go()
        said = holder.says()
        assert said == "got", said
        return holder

    def is_free(self, within: float = 0) -> bool:
        """Whether a new holder gets the lock in `within` seconds."""
        other = self.holder(10, within)
        other.go()
        gets_it = other.says(within + 5) == "got"
        other.go()
        return gets_it

    def lock(self) -> Optional[str]:
        """The lock's key on the server, which some libraries prefix; `None` if it is free."""
        names = (name for name in self.admin.scan_iter() if name.endswith(KEY))
        return next((name for name in names if self.admin.type(name) == "string"), None)

    def is_taken(self) -> bool:
        return self.lock() is not None

    def proxy(self) -> Proxy:
        return self._proxies.enter_context(Proxy(self.server.port))

    def load_scripts(self) -> None:
        """Loads the library's scripts, so that the next acquire succeeds at its first request."""
        other = self.holder(10, key="another")
        other.go()
        other.says()
        other.go()
        other.says()

    def end(self) -> None:
        for holder in self._started:
            holder.kill()
        self._proxies.close()
        self.admin.close()
        self.server.end()


Outcome = tuple[bool, str]


def default_lease(testbed: Testbed) -> Outcome:
    """A lock that is taken with the defaults is free some time after its holder died"""
    testbed.held(None, None)
    left = testbed.admin.pttl(testbed.lock())
    return left >= 0, "the lock has no expiry" if left < 0 else f"it expires after {left / 1000:.0f} s"


def late_release(testbed: Testbed) -> Outcome:
    """A release that comes after the lease leaves the lock of the next holder alone"""
    first = testbed.held(1, 1)
    time.sleep(1.3)
    testbed.held(20)
    first.go()
    said = first.says()
    return not testbed.is_free(), f"release says: {said}"


def lost_reply(testbed: Testbed) -> Outcome:
    """If the reply to an acquire is lost, the lock is not blocked by a holder that does not know of it"""
    testbed.load_scripts()
    proxy = testbed.proxy()
    holder = testbed.holder(20, 2, url=proxy.url)
    proxy.loses_reply_if = testbed.is_taken
    holder.go()
    said = holder.says()
    assert proxy.loses_reply_if is None, "no reply was lost"
    if said == "got":
        return True, "the holder has the lock"
    is_free = testbed.is_free(2)
    return (
        is_free,
        f"acquire says: {said}; then the lock is {'free' if is_free else 'blocked until its lease ends'}",
    )


def cancelled_acquire(testbed: Testbed) -> Outcome:
    """An acquire that is cancelled in an event loop leaves no lock behind"""
    testbed.load_scripts()
    proxy = testbed.proxy()
    proxy.delays_reply_if, proxy.reply_delay = testbed.is_taken, REPLY_DELAY
    holder = testbed.holder(20, 2, "cancel", url=proxy.url)
    holder.go()
    said = holder.says()
    assert said == "cancelled", said
    is_free = testbed.is_free(4 * REPLY_DELAY)
    return is_free, "the lock is free" if is_free else "the lock is blocked until its lease ends"


def error_in_block(testbed: Testbed) -> Outcome:
    """An exception in a `with` block comes out of it"""
    holder = testbed.holder(10, task="raise")
    holder.go()
    said = holder.says()
    return said == "KeyError", f"the caller sees: {said}"


def error_after_loss(testbed: Testbed) -> Outcome:
    """An exception also comes out of the block if the lock was lost"""
    holder = testbed.held(10, task="lose")
    testbed.admin.flushall()
    holder.go()
    said = holder.says()
    return said == "KeyError", f"the caller sees: {said}"


def killed_waiter(testbed: Testbed) -> Outcome:
    """With defaults, a waiter that is killed while it is woken holds up the next one for ten seconds at most"""
    patience = 10
    first = testbed.held(20)
    killed, next_one = testbed.holder(None, None), testbed.holder(None, None)
    for waiter in (killed, next_one):
        waiter.go()
        time.sleep(0.5)
    killed.process.send_signal(signal.SIGSTOP)
    first.go()
    first.says()
    released = time.monotonic()
    time.sleep(0.1)
    killed.kill()
    said = next_one.says(patience)
    return said == "got", f"the next one says after {time.monotonic() - released:.1f} s: {said or 'nothing'}"


def dead_holder(testbed: Testbed) -> Outcome:
    """A waiter gets the lock within two seconds after the lease of a dead holder"""
    lease = 3
    holder = testbed.held(lease, lease)
    taken = time.monotonic()
    waiter = testbed.holder(20, None)
    waiter.go()
    holder.kill()
    said = waiter.says(lease + 10)
    late = time.monotonic() - taken - lease
    return said == "got" and late <= SLACK, f"{max(late, 0):.1f} s after it, the waiter says: {said or 'nothing'}"


def broken_renewal(testbed: Testbed) -> Outcome:
    """A lock with renewal survives if the server cannot be reached for half of a lease"""
    lease = OUTAGE_LEASE
    proxy = testbed.proxy()
    testbed.held(lease, task="renew", url=proxy.url)
    # The outage covers the middle of the lease, so it hits a renewal at a third or two thirds.
    time.sleep(lease / 4)
    proxy.cut(lease / 2)
    time.sleep(lease)
    is_free = testbed.is_free()
    return not is_free, "it was lost" if is_free else "it is still held"


def order(testbed: Testbed) -> Outcome:
    """Waiters get the lock in the order in which they came"""
    first = testbed.held(60)
    waiters = [testbed.holder(20, None) for _ in range(6)]
    for waiter in waiters:
        waiter.go()
        time.sleep(ARRIVAL_GAP)
    while not testbed.said.empty():
        testbed.said.get()
    first.go()
    served: list[int] = []
    while len(served) < len(waiters):
        said = testbed.said.get(timeout=20)
        if said.what == "got":
            served.append(waiters.index(said.by) + 1)
            said.by.go()
    return served == sorted(served), "served: " + ", ".join(map(str, served))


def stopped_server(testbed: Testbed) -> Outcome:
    """With three servers that vote, one that hangs delays nobody for more than two seconds"""
    servers = [Server(patient=False) for _ in range(3)]
    try:
        holder = testbed.holder(20, 5, url=",".join(server.url for server in servers))
        os.kill(servers[0].process.pid, signal.SIGSTOP)
        begun = time.monotonic()
        holder.go()
        said = holder.says(12)
        took = time.monotonic() - begun
        return said == "got" and took <= SLACK, f"acquire says after {took:.1f} s: {said or 'nothing'}"
    finally:
        for server in servers:
            server.end()


CASES: list[Callable[[Testbed], Outcome]] = [
    default_lease,
    late_release,
    lost_reply,
    cancelled_acquire,
    error_in_block,
    error_after_loss,
    killed_waiter,
    dead_holder,
    broken_renewal,
    order,
    stopped_server,
]
