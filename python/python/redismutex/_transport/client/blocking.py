"""Locks through the user's own client, blocking.

Knows how to do what `_dialect` says on a thread. Must not know what a reply means.
"""

from __future__ import annotations

import time
from collections.abc import Generator
from functools import partial
from typing import Any, Optional, TypeVar

from ... import _core
from ..._keys import Name
from ..._runtime.scheduler import Job, debts, renewals
from ..._types import NativeSettings
from ...errors import BlockTimeExceedError, MutexError, MutexUnavailableError
from . import commands
from .base import Grant, Transport, Work
from .commands import Dialect, Todo
from .listener import Listener, listener_of
from .waiters import ThreadPlace, ring, server_of

T = TypeVar("T")


def drive(work: Generator[Todo, Any, T]) -> T:
    """Does what `work` says, here and now."""
    result: Any = None
    failure: Optional[BaseException] = None
    while True:
        try:
            todo = work.send(result) if failure is None else work.throw(failure)
        except StopIteration as end:
            value: T = end.value
            return value
        result, failure = None, None
        try:
            if isinstance(todo, float):
                time.sleep(todo)
            else:
                result = todo()
        except BaseException as error:
            failure = error


class ClientTransport(Transport):
    """Acquires through one client."""

    def try_acquire(self, key: Name, token: Optional[str] = None) -> Optional[ClientGrant]:
        try:
            grant: ClientGrant = self._acquire(key, token, self._once_tried())
        except BlockTimeExceedError:
            return None
        return grant

    def _drive(self, work: Work) -> Any:
        return drive(work)

    def _run(self, key: Name, value: str, wanted: commands.Wanted, settings: NativeSettings) -> Any:
        """Drives `wanted` to its end and returns the lock, or the other result that it may have. A
        signal handler may raise an exception at any moment: until the lock is in the hands of the
        caller, `wanted` can release it."""
        place = ThreadPlace(self._dialect.client, key, value)
        try:
            result = drive(
                commands.acquire(self._dialect, wanted, place, settings, self._listener(wanted, settings))
            )
            place.leave(isinstance(result, _core.Grant))
            if isinstance(result, _core.Grant):
                return ClientGrant(self._dialect, result, key, settings["renew"])
            self._clean_up(wanted, None)
            return result
        except BaseException as error:
            place.leave(False)
            self._clean_up(wanted, error)
            raise

    def _listener(self, wanted: commands.Wanted, settings: NativeSettings) -> Optional[Listener]:
        dialect = self._dialect
        queues = settings["block_time"] and dialect.has_queue and isinstance(wanted, _core.Acquisition)
        return listener_of(dialect.client) if queues and dialect.can_subscribe else None

    def _clean_up(self, wanted: commands.Wanted, error: Optional[BaseException]) -> None:
        cleanup = wanted.cleanup()
        if cleanup is None:
            return
        # Who gives up waits for no server that may be silent.
        answers = error is None or (isinstance(error, MutexError) and not isinstance(error, MutexUnavailableError))
        again = _step(self._dialect, cleanup) if answers else 0.0
        if again is not None:
            debts().add(again, lambda: _step(self._dialect, cleanup), server_of(self._dialect.client))


class ClientGrant(Grant):
    """A lock that is held through a client."""

    def __init__(self, dialect: Dialect, grant: _core.Grant, key: Name, renew: bool) -> None:
        renewing: Optional[Job] = None
        if renew:
            server = server_of(dialect.client)
            renewing = renewals().add(grant.renewal_due(), lambda: _step(dialect, grant.renew()), server)
        super().__init__(dialect, grant, key, renewing, partial(_owe, dialect, key))

    def lost_within(self, seconds: float) -> bool:
        if not self.is_lost():
            time.sleep(min(seconds, self.remaining()))
        return self.is_lost()

    def _drive(self, work: Work) -> Any:
        return drive(work)


def _owe(dialect: Dialect, key: Name, release: _core.Release) -> None:
    cleanup = release.cleanup()

    def give_back() -> Optional[float]:
        again = _step(dialect, cleanup)
        ring(dialect.client, key)
        return again

    debts().add(0.0, give_back, server_of(dialect.client))


def _step(dialect: Dialect, operation: commands.Operation) -> Optional[float]:
    """Does what `operation` says up to its first wait, and returns for how long that is: others
    have to be served."""
    work = commands.run(dialect, operation, is_heard=False)
    result: Any = None
    failure: Optional[BaseException] = None
    while True:
        try:
            todo = work.send(result) if failure is None else work.throw(failure)
        except StopIteration as end:
            after: Optional[float] = end.value
            return after
        if isinstance(todo, float):
            return todo
        result, failure = None, None
        try:
            result = todo()
        except Exception as error:
            failure = error
