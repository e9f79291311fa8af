"""Attaches native connections to asyncio, with one reactor for each event loop."""

from __future__ import annotations

import asyncio
import contextlib
import math
import sys
import weakref
from functools import partial
from typing import Any

from .. import _core
from .._redis_py import detection
from .._runtime.threads import after_fork_in_child
from .._types import NativeSettings, ServerConfig
from .adapters import with_key_mapping
from .driver import Driver


class LoopConnections(Driver):
    """The reactor and the native connections of one event loop, which owns this object."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = weakref.ref(loop)
        self._mutexes: dict[Any, _core.AsyncMutex] = {}
        awaited: set[asyncio.Future[None]] = set()
        # Only a callback of the loop holds the pending futures strongly, so closing the loop
        # drops their tasks and releases their locks.
        self._awaited = weakref.ref(awaited)
        if sys.platform == "win32":
            self._reactor = _core.Reactor(partial(_schedule_turn, weakref.ref(self)))
            loop.call_at(math.inf, awaited.clear)
        else:
            self._reactor = _core.Reactor()
            wakeup_fd = self._reactor.fileno()
            loop.add_reader(wakeup_fd, self._on_wakeup, wakeup_fd, awaited)

    def mutex_for(self, server: ServerConfig, settings: NativeSettings) -> Any:
        """The shared mutex for `server`, which lives as long as the loop. Call `configured` on the
        result, because `settings` apply only to a new connection."""
        identity = detection.identity(server)
        mutex = self._mutexes.get(identity)
        if mutex is None:
            mutex = self._mutexes[identity] = _core.AsyncMutex(self._reactor, server, settings["expiry"])
        return with_key_mapping(mutex, server["names"])

    async def run(self, operation: _core.Operation) -> Any:
        """Awaits `operation`. On cancellation, any lock that it acquired is released."""
        running = asyncio.get_running_loop()
        if running is not self._loop():
            # The running loop does not poll this connection, so the await would hang.
            raise RuntimeError(
                "this lock belongs to another event loop: await it there, or drop the guard to release the lock"
            )
        future, awaited = running.create_future(), self._awaited()
        if awaited is not None:
            awaited.add(future)
        try:
            self._start(operation, future, is_alone=awaited is None or len(awaited) == 1)
            await future
        except BaseException:
            self._cancel(operation)
            raise
        finally:
            if awaited is not None:
                awaited.discard(future)
        return operation.result()

    def _on_wakeup(self, fd: int, _awaited: object) -> None:
        self._turn(fd)

    def _turn_soon(self) -> object:
        return asyncio.get_running_loop().call_soon(self._turn)

    def _watch(self, fd: int, writes: bool, is_wanted: bool) -> None:
        loop = self._loop()
        if loop is None or loop.is_closed():
            return
        if is_wanted:
            (loop.add_writer if writes else loop.add_reader)(fd, self._turn, fd)
        else:
            (loop.remove_writer if writes else loop.remove_reader)(fd)


def _schedule_turn(reference: weakref.ref[LoopConnections]) -> None:
    """Wakes the event loop from the reactor's helper thread, on Windows."""
    connections = reference()
    if connections is not None and (loop := connections._loop()) is not None:
        # A closed loop raises `RuntimeError`.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(connections._turn)


_loops: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, LoopConnections] = weakref.WeakKeyDictionary()


def running() -> asyncio.AbstractEventLoop:
    """The running asyncio loop. Raises an error that names the remedy if there is none."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        raise RuntimeError(
            "redismutex.aio needs a running asyncio event loop; trio and curio are not supported. There, run "
            "the blocking redismutex.RedisMutex in a thread: `await trio.to_thread.run_sync(mutex.acquire, key)`"
        ) from None


def current() -> LoopConnections:
    loop = running()
    ours = _loops.get(loop)
    if ours is None:
        ours = _loops[loop] = LoopConnections(loop)
    return ours


@after_fork_in_child
def _forget_loops() -> None:
    global _loops
    _loops = weakref.WeakKeyDictionary()
