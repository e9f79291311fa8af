"""Locks through the user's own asyncio client.

Knows how to do what `_dialect` says in a coroutine. Must not know what a reply means.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import sys
from collections.abc import Callable, Coroutine, Generator
from typing import Any, Optional, TypeVar

from ... import _core
from ..._keys import Name
from ..._types import NativeSettings
from ...errors import BlockTimeExceedError, MutexUnavailableError
from . import commands
from .base import Grant, Transport, Work
from .commands import Dialect, Todo
from .waiters import Place, ring

T = TypeVar("T")
# How often a waiter for a loss looks: nothing tells it of a renewal that failed.
_LOOK_SECONDS = 0.05
# How long a cancelled task goes on until the server has answered what is given back.
_LONGEST_CLEANUP_SECONDS = 0.1


async def drive(work: Generator[Todo, Any, T]) -> T:
    """Does what `work` says."""
    result: Any = None
    failure: Optional[BaseException] = None
    cancelled = _cancelled()
    while True:
        try:
            todo = work.send(result) if failure is None else work.throw(failure)
        except StopIteration as end:
            value: T = end.value
            return value
        if isinstance(failure, GeneratorExit):
            # A coroutine that is being closed may await nothing.
            continue
        result, failure = None, None
        try:
            if isinstance(todo, float):
                await asyncio.sleep(todo)
            else:
                result = todo()
                if inspect.isawaitable(result):
                    result = await result
        except GeneratorExit as error:
            failure = error
            continue
        except BaseException as error:
            failure = error
        if _cancelled() > cancelled and not isinstance(failure, asyncio.CancelledError):
            # The client took it for a failure of its own.
            cancelled = _cancelled()
            failure = asyncio.CancelledError()


def _cancelled() -> int:
    """How often this task has been asked to end; unknown before Python 3.11."""
    if sys.version_info < (3, 11):
        return 0
    task = asyncio.current_task()
    return 0 if task is None else task.cancelling()


class TaskPlace(Place):
    """A task that waits."""

    def prepare(self) -> None:
        self._bell = asyncio.get_running_loop().create_future()

    async def wait(self, seconds: float) -> bool:
        await asyncio.wait({self._bell}, timeout=seconds)
        rung = self._bell.done()
        if rung:
            self.prepare()
        return rung

    def ring(self) -> bool:
        loop = self._bell.get_loop()
        if loop is asyncio._get_running_loop():
            self._rung()
        elif loop.is_closed():
            return False
        else:
            # It may be closed just now: then its lease runs out by itself.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(self._rung)
        return True

    def _rung(self) -> None:
        if not self._bell.done():
            self._bell.set_result(None)


class ClientTransport(Transport):
    """Acquires through one client."""

    async def try_acquire(self, key: Name, token: Optional[str]) -> Optional[ClientGrant]:
        try:
            grant: ClientGrant = await self._acquire(key, token, self._once_tried())
        except BlockTimeExceedError:
            return None
        return grant

    def _drive(self, work: Work) -> Any:
        return drive(work)

    async def _run(self, key: Name, value: str, wanted: commands.Wanted, settings: NativeSettings) -> Any:
        """Drives `wanted` to its end and returns the lock, or the other result that it may have."""
        place, result = TaskPlace(self._dialect.client, key, value), None
        loop = asyncio.get_running_loop()
        try:
            result = await drive(commands.acquire(self._dialect, wanted, place, settings))
        except GeneratorExit:
            # Nothing may be awaited.
            _clean_up_later(loop, self._dialect, key, wanted.cleanup)
            raise
        except BaseException as error:
            await self._clean_up(wanted, error)
            raise
        finally:
            place.leave(isinstance(result, _core.Grant))
        if isinstance(result, _core.Grant):
            return ClientGrant(self._dialect, result, key, settings["renew"])
        await self._clean_up(wanted, None)
        return result

    async def _clean_up(self, wanted: commands.Wanted, error: Optional[BaseException]) -> None:
        cleanup = wanted.cleanup()
        if cleanup is not None:
            cleaning = _in_background(drive(commands.run(self._dialect, cleanup, is_heard=False)))
            if not cleanup.is_in_doubt and not isinstance(error, MutexUnavailableError):
                # The caller that cancelled may look right after, and the loop may end. But it waits
                # for no server that is silent.
                await asyncio.wait({cleaning}, timeout=_LONGEST_CLEANUP_SECONDS)


# The loop itself holds tasks only weakly.
_background: set[asyncio.Task[Any]] = set()


def _in_background(work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
    task = asyncio.get_running_loop().create_task(work)
    _background.add(task)
    task.add_done_callback(_background.discard)
    return task


async def _clean_up(dialect: Dialect, key: Name, cleanup: _core.Cleanup) -> None:
    await drive(commands.run(dialect, cleanup, is_heard=False))
    ring(dialect.client, key)


def _clean_up_later(
    loop: asyncio.AbstractEventLoop, dialect: Dialect, key: Name, owed: Callable[[], Optional[_core.Cleanup]]
) -> None:
    """May be called from any thread. If the loop is closed, the lease runs out by itself."""

    def begin() -> None:
        cleanup = owed()
        if cleanup is not None:
            _in_background(_clean_up(dialect, key, cleanup))

    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(begin)


class _Renewing:
    """Renews until it is cancelled or there is nothing to be renewed."""

    def __init__(self, dialect: Dialect, grant: _core.Grant) -> None:
        self._moved: asyncio.Future[float] = asyncio.get_running_loop().create_future()
        self._task = _in_background(self._renew(dialect, grant))

    def move(self, pause: float) -> None:
        if not self._moved.done():
            self._moved.set_result(pause)

    def cancel(self) -> None:
        self._task.cancel()

    async def _renew(self, dialect: Dialect, grant: _core.Grant) -> None:
        pause: Optional[float] = grant.renewal_due()
        while pause is not None:
            await asyncio.wait({self._moved}, timeout=pause)
            if self._moved.done():
                pause = self._moved.result()
                self._moved = asyncio.get_running_loop().create_future()
            else:
                pause = await drive(commands.run(dialect, grant.renew(), is_heard=False))


class ClientGrant(Grant):
    """A lock that is held through a client."""

    def __init__(self, dialect: Dialect, grant: _core.Grant, key: Name, renew: bool) -> None:
        loop = asyncio.get_running_loop()
        renewing = _Renewing(dialect, grant) if renew else None

        def owe(release: _core.Release) -> None:
            _clean_up_later(loop, dialect, key, release.cleanup)

        super().__init__(dialect, grant, key, renewing, owe)

    async def wait_lost(self) -> None:
        while not self.is_lost():
            await asyncio.sleep(min(self.remaining(), _LOOK_SECONDS))

    def _drive(self, work: Work) -> Any:
        return drive(work)
