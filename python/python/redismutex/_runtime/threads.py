"""Which kind of threads there are: real ones, or the greenlets of gevent or eventlet.

They may be put in the place of the real ones after this package was imported (`gunicorn -k gevent
--preload`), so whatever depends on them is made at its first use and made anew when they change. So
it is after a fork."""

from __future__ import annotations

import contextlib
import os
import queue
import socket
import threading
import time
from collections import deque
from importlib import import_module
from types import BuiltinFunctionType
from typing import Any, Callable, Generic, Optional, TypeVar

from .. import _core

T = TypeVar("T")

_POLL_SECONDS = 0.005


def _greenlets_alone() -> Optional[str]:
    """The library whose greenlets run beside real threads:
    `gevent.monkey.patch_all(thread=False)`."""
    library = socket.socket.__module__.partition(".")[0]
    alone = library in ("gevent", "eventlet") and isinstance(threading.get_ident, BuiltinFunctionType)
    return library if alone else None


def runner() -> int:
    """A number of the thread or greenlet that runs this, which no other has while it lives."""
    if _greenlets_alone():
        return id(import_module("greenlet").getcurrent())
    return threading.get_ident()


def start(work: Callable[[], None], name: str) -> None:
    """Runs `work` on a thread or greenlet of its own, for which the end of the process does not
    wait."""
    library = _greenlets_alone()
    if library:
        import_module(library).spawn(work)
    else:
        threading.Thread(target=work, name=name, daemon=True).start()


class _Looked(Generic[T]):
    """A queue for greenlets beside real threads, whose own queues would stop all greenlets."""

    def __init__(self) -> None:
        self._items: deque[T] = deque()

    def put(self, item: T) -> None:
        self._items.append(item)

    def get(self, timeout: Optional[float]) -> T:
        until = None if timeout is None else _core.now() + timeout * 1e9
        while not self._items:
            if until is not None and _core.now() >= until:
                raise queue.Empty
            time.sleep(_POLL_SECONDS)
        return self._items.popleft()


def new_queue() -> Any:
    """One that can be put into from a finaliser."""
    return _Looked[Any]() if _greenlets_alone() else queue.SimpleQueue()


class Bell:
    """Wakes one thread or greenlet that waits. Without an event: an exception of a signal handler
    in the middle of `Event.wait` comes out as another one."""

    def __init__(self) -> None:
        self._rings = new_queue()

    def ring(self) -> None:
        self._rings.put(None)

    def wait(self, seconds: float) -> bool:
        """Waits for up to `seconds`; returns whether it rang since the last time."""
        rang = False
        with contextlib.suppress(queue.Empty):
            while True:
                self._rings.get(timeout=0 if rang else seconds)
                rang = True
        return rang


class OncePerKind(Generic[T]):
    """Called, it returns the one object of this process and of the threads that it has now."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._made: Optional[tuple[int, object, object, T]] = None

    def __call__(self) -> T:
        made = self._made
        kind = (os.getpid(), threading.local, socket.socket)
        if made is None or made[:3] != kind:
            # Two threads may both make one: the first to have put it there wins.
            fresh = (*kind, self._make())
            if self._made is made:
                self._made = fresh
            made = self._made
            assert made is not None
        return made[3]

    def existing(self) -> Optional[T]:
        """The object, if there is one in this process."""
        made = self._made
        return made[3] if made is not None and made[0] == os.getpid() else None
