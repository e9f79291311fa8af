"""Attaches native connections to asyncio, with one reactor for each event loop."""

from __future__ import annotations

import asyncio
import os
import weakref
from typing import Any, Optional

from .. import _core
from .._redis_py import detection
from .._types import NativeSettings, Server
from .adapters import with_key_mapping


class _PendingFutures(set["asyncio.Future[None]"]):
    """A set of futures that can be weakly referenced."""


class LoopConnections:
    """One event loop's reactor and connections. `_loop` is weak, since the loop owns this."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = weakref.ref(loop)
        self._reactor = _core.Reactor()
        self._mutexes: dict[Any, _core.AsyncMutex] = {}
        awaited = _PendingFutures()
        # Weak: only the reader callback below owns the futures, so closing the loop drops their
        # tasks and releases their locks.
        self._awaited = weakref.ref(awaited)
        bell = self._reactor.fileno()
        loop.add_reader(bell, self._turn, bell, awaited)

    def mutex_for(self, server: Server, settings: NativeSettings) -> Any:
        """The shared mutex for `server`; call `configured` on the result. `settings` apply only to
        a new connection."""
        return with_key_mapping(self._connected(server, settings), server["names"])

    def _connected(self, server: Server, settings: NativeSettings) -> _core.AsyncMutex:
        """The connection to `server`, created on first use and kept as long as the loop."""
        identity = detection.identity(server)
        mutex = self._mutexes.get(identity)
        if mutex is None:
            mutex = self._mutexes[identity] = _core.AsyncMutex(self._reactor, server, settings["expiry"])
        return mutex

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
        operation.start(weakref.ref(future))
        self._turn()
        try:
            await future
        except BaseException:
            operation.cancel()
            self._turn()
            raise
        finally:
            if awaited is not None:
                awaited.discard(future)
        return operation.result()

    def _turn(self, fd: Optional[int] = None, _: Optional[_PendingFutures] = None) -> None:
        watch = self._reactor.turn(fd)
        if watch is not None:
            self._monitor(*watch)

    def _monitor(self, read: list[int], gone: list[int], write: list[int], written: list[int]) -> None:
        loop = self._loop()
        if loop is None or loop.is_closed():
            return
        for fd in written:
            loop.remove_writer(fd)
        for fd in gone:
            loop.remove_writer(fd)
            loop.remove_reader(fd)
        for fd in read:
            loop.add_reader(fd, self._turn, fd)
        for fd in write:
            loop.add_writer(fd, self._turn, fd)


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


def _after_fork_in_child() -> None:
    global _loops
    _loops = weakref.WeakKeyDictionary()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
