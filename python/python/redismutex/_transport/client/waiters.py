"""In-process FIFO queues of the waiters that share a lock and a connection pool.

`PushListener` wakes the waiter that a message names. A local release wakes the first waiter if that
gets no messages. The waiter retries at once, so the lock is not idle until the next poll.
"""

from __future__ import annotations

import threading
from collections import deque
from typing import Any, Optional

from ..._keys import Name, as_bytes
from ..._redis_py import pool_of, wait_place
from ..._runtime.threads import ProcessLocal, Wakeup
from ..._runtime.wait_log import wait_log

# The id of the connection pool, and the lock's key.
LockId = tuple[int, bytes]


class Waiter:
    """One acquisition's entry in the in-process queue."""

    def __init__(self, client: Any, key: Name, token: str) -> None:
        self.token = token.encode()
        self._client = client
        self._key = key
        self._joined = False
        #: Whether the server tells this waiter when its turn has come. A local release does not
        #: wake it then, because the lock has often gone to another process.
        self.listens: bool = False

    def others_wait(self) -> bool:
        return not self._joined and wait_queues().has(_lock_id(self._client, self._key))

    def join(self) -> None:
        """Joins the end of the queue. Idempotent."""
        if not self._joined:
            # Holding the pool keeps its `id`, which is part of `_lock`, from being reused.
            self._pool = pool_of(self._client)
            self._lock = _lock_id(self._client, self._key)
            self._queues = wait_queues()
            self._joined = True
            self.prepare()
            self._queues.join(self._lock, self)

    def set_fault(self, fault: Optional[str]) -> None:
        if fault is None:
            wait_log().clear_fault(self)
        else:
            wait_log().set_fault(self, (wait_place(self._client, None), as_bytes(self._key)), fault)

    def leave(self, has_lock: bool) -> None:
        """Leaves the queue. Safe to repeat after a signal handler has interrupted the call."""
        self.set_fault(None)
        if self._joined:
            self._queues.leave(self._lock, self)
            self._joined = False
            if not has_lock:
                # This waiter may have used up a wake-up, so wake the next waiter.
                self._queues.wake(self._lock)

    def prepare(self) -> None:
        """Creates the object that `wait` blocks on. Called before the first wait."""
        raise NotImplementedError

    def wait(self, seconds: float) -> Any:
        """Waits up to `seconds` for `wake`; returns whether it came. Async in `TaskWaiter`."""
        raise NotImplementedError

    def wake(self) -> bool:
        """Signals that the lock may be free. Returns `False` if the waiter's event loop is
        closed."""
        raise NotImplementedError


class ThreadWaiter(Waiter):
    def prepare(self) -> None:
        self._wakeup = Wakeup()

    def wait(self, seconds: float) -> bool:
        return self._wakeup.wait(seconds)

    def wake(self) -> bool:
        self._wakeup.wake()
        return True


class WaitQueues:
    def __init__(self) -> None:
        # Reentrant, because a signal handler may acquire or release while its thread holds this.
        self._mutex = threading.RLock()
        self._queues: dict[LockId, deque[Waiter]] = {}

    def is_empty(self) -> bool:
        return not self._queues

    def has(self, lock: LockId) -> bool:
        return lock in self._queues

    def has_pool(self, pool: int) -> bool:
        return any(lock[0] == pool for lock in list(self._queues))

    def join(self, lock: LockId, waiter: Waiter) -> None:
        with self._mutex:
            self._queues.setdefault(lock, deque()).append(waiter)

    def leave(self, lock: LockId, waiter: Waiter) -> None:
        with self._mutex:
            queue = self._queues.get(lock)
            if queue and waiter in queue:
                queue.remove(waiter)
            if not queue:
                self._queues.pop(lock, None)

    def wake(self, lock: LockId) -> None:
        while lock in self._queues:
            with self._mutex:
                queue = self._queues.get(lock)
                first = queue[0] if queue else None
            if first is None or first.listens or first.wake():
                return
            self.leave(lock, first)

    def wake_waiter(self, lock: LockId, token: bytes) -> None:
        """Wakes the waiter with this owner token, or all waiters of the lock if `token` is
        empty."""
        with self._mutex:
            queue = list(self._queues.get(lock, ()))
        for waiter in queue:
            if not token or waiter.token == token:
                waiter.wake()

    def wake_pool(self, pool: int) -> None:
        for lock in list(self._queues):
            if lock[0] == pool:
                self.wake_waiter(lock, b"")


wait_queues = ProcessLocal(WaitQueues)


def wake(client: Any, key: Name) -> None:
    """Wakes the first local waiter for `key` after a release through `client`."""
    queues = wait_queues()
    if not queues.is_empty():
        queues.wake(_lock_id(client, key))


def _lock_id(client: Any, key: Name) -> LockId:
    return pool_id(client), as_bytes(key)


def pool_id(client: Any) -> int:
    """Identifies the client's connection pool while that pool is alive."""
    return id(pool_of(client))
