"""Who waits in this process for the same lock through the same client, in order.

A release in the same process rings the first in line, and `_listener` rings the waiter that a
message names. The waiter then asks at once, so the lock is not idle until its next poll."""

from __future__ import annotations

import threading
from collections import deque
from typing import Any

from ..._keys import Name, as_bytes
from ..._runtime.threads import Bell, OncePerKind

# The pool that the clients of one server share, and the lock's name.
Lock = tuple[int, bytes]


class Place:
    """One waiter. It may stand in line or not yet."""

    def __init__(self, client: Any, key: Name, token: str) -> None:
        self.token = token.encode()
        # Kept, so that no other object has its number meanwhile.
        self._pool = pool_of(client)
        self._lock = (id(self._pool), as_bytes(key))
        self._lines = lines()
        self._joined = False

    def others_wait(self) -> bool:
        return not self._joined and self._lines.has(self._lock)

    def join(self) -> None:
        """Goes to the end of the line, once."""
        if not self._joined:
            self._joined = True
            self.prepare()
            self._lines.join(self._lock, self)

    def leave(self, has_lock: bool) -> None:
        """To be called again where a signal handler has interrupted it."""
        if self._joined:
            self._lines.leave(self._lock, self)
            self._joined = False
            if not has_lock:
                # It may have been rung for, and the next one not.
                self._lines.ring(self._lock)

    def prepare(self) -> None:
        """It is about to wait for the first time."""
        raise NotImplementedError

    def wait(self, seconds: float) -> Any:
        """Waits, or returns what is to be awaited, for up to `seconds`; returns whether it was rung
        for."""
        raise NotImplementedError

    def ring(self) -> bool:
        """The lock may be free. `False`: nobody is there to hear it any longer."""
        raise NotImplementedError


class ThreadPlace(Place):
    """A thread or a greenlet that waits."""

    def prepare(self) -> None:
        self._bell = Bell()

    def wait(self, seconds: float) -> bool:
        return self._bell.wait(seconds)

    def ring(self) -> bool:
        self._bell.ring()
        return True


class Lines:
    """All lines of this process."""

    def __init__(self) -> None:
        # A signal handler may acquire or release while this thread is in here.
        self._guard = threading.RLock()
        self._lines: dict[Lock, deque[Place]] = {}

    def has(self, lock: Lock) -> bool:
        return lock in self._lines

    def has_pool(self, pool: int) -> bool:
        return any(lock[0] == pool for lock in list(self._lines))

    def first(self, lock: Lock) -> object:
        with self._guard:
            line = self._lines.get(lock)
            return line[0] if line else None

    def join(self, lock: Lock, place: Place) -> None:
        with self._guard:
            self._lines.setdefault(lock, deque()).append(place)

    def leave(self, lock: Lock, place: Place) -> None:
        with self._guard:
            line = self._lines.get(lock)
            if line and place in line:
                line.remove(place)
            if not line:
                self._lines.pop(lock, None)

    def ring(self, lock: Lock) -> None:
        while lock in self._lines:
            first = self.first(lock)
            if not isinstance(first, Place) or first.ring():
                return
            self.leave(lock, first)

    def ring_waiter(self, lock: Lock, token: bytes) -> None:
        """Rings the waiter with this owner token; with an empty token, all waiters of the lock."""
        with self._guard:
            line = list(self._lines.get(lock, ()))
        for place in line:
            if not token or place.token == token:
                place.ring()

    def ring_pool(self, pool: int) -> None:
        """Rings the waiters of all locks of a connection pool."""
        for lock in list(self._lines):
            if lock[0] == pool:
                self.ring_waiter(lock, b"")


lines = OncePerKind(Lines)


def ring(client: Any, key: Name) -> None:
    """The lock of `key` was released through `client`: the first who waits for it here asks at
    once."""
    lines().ring((server_of(client), as_bytes(key)))


def server_of(client: Any) -> int:
    """A number that clients of one server share if they share their connections, while they
    live."""
    return id(pool_of(client))


def pool_of(client: Any) -> Any:
    return getattr(client, "connection_pool", None) or client
