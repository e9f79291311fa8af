"""The connections of our own that an event loop reads: one set for each loop.

Knows how to have sockets watched and futures awaited. Must not know what the operations do.
"""

from __future__ import annotations

import asyncio
import os
import weakref
from typing import Any, Optional

from .. import _core
from .._redis_py import detection
from .._types import NativeSettings, Server
from .adapters import renaming


class _Awaited(set["asyncio.Future[None]"]):
    """What tasks wait for."""


class Loop:
    """One event loop's reactor. Holds no reference to the loop, which holds this."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = weakref.ref(loop)
        self._reactor = _core.Reactor()
        self._mutexes: dict[Any, _core.AsyncMutex] = {}
        awaited = _Awaited()
        # The loop holds it, until it is closed: then what its tasks hold can be collected.
        self._awaited = weakref.ref(awaited)
        bell = self._reactor.fileno()
        loop.add_reader(bell, self._turn, bell, awaited)

    def mutex_for(self, server: Server, settings: NativeSettings) -> Any:
        """The way to `server`, to be `configured`. `settings`: those of the first mutex that uses
        it."""
        return renaming(self._connected(server, settings), server["names"])

    def _connected(self, server: Server, settings: NativeSettings) -> _core.AsyncMutex:
        """Made at its first use and kept for as long as the loop."""
        identity = detection.identity(server)
        mutex = self._mutexes.get(identity)
        if mutex is None:
            mutex = self._mutexes[identity] = _core.AsyncMutex(self._reactor, server, settings["expiry"])
        return mutex

    async def run(self, operation: _core.Operation) -> Any:
        """The result of the operation. If it is cancelled, it releases what it has acquired."""
        running = asyncio.get_running_loop()
        if running is not self._loop():
            # Nobody reads the connection where it is awaited: that would be forever.
            raise RuntimeError(
                "this lock belongs to another event loop: await it there, or throw it away, then it is given back"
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

    def _turn(self, fd: Optional[int] = None, _: Optional[_Awaited] = None) -> None:
        watch = self._reactor.turn(fd)
        if watch is not None:
            self._watch(*watch)

    def _watch(self, read: list[int], gone: list[int], write: list[int], written: list[int]) -> None:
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


_loops: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, Loop] = weakref.WeakKeyDictionary()


def running() -> asyncio.AbstractEventLoop:
    """The running asyncio loop, or an error that names the remedy."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        raise RuntimeError(
            "redismutex.aio needs a running asyncio event loop; trio and curio are not supported. There, run "
            "the blocking redismutex.RedisMutex in a thread: `await trio.to_thread.run_sync(mutex.acquire, key)`"
        ) from None


def current() -> Loop:
    """The running loop's."""
    loop = running()
    ours = _loops.get(loop)
    if ours is None:
        ours = _loops[loop] = Loop(loop)
    return ours


def _after_fork_in_child() -> None:
    global _loops
    _loops = weakref.WeakKeyDictionary()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
