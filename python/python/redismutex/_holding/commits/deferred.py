"""A release that waits for transactions, and a transaction for which releases wait."""

from __future__ import annotations

import os
from collections import OrderedDict, deque
from collections.abc import Awaitable
from contextlib import closing, suppress
from contextvars import ContextVar
from math import inf
from typing import TYPE_CHECKING, Any, Callable, Optional, Protocol, cast

from ... import _calls, _log
from ..._borrowed import cpython
from ..._keys import Name, as_bytes
from ..._runtime.flow import lock_owner
from ..._runtime.interrupts import ignoring_errors
from ..._types import BaseGrant, OwnRelease
from ...errors import MutexError
from .statements import Effect

if TYPE_CHECKING:
    import asyncio

    from ..._settings import Options

# The server counts a lease from the request's arrival, so a key may outlast `until` by this much.
_LATENCY_SECONDS = 0.25

#: Turns an awaitable into its result, as SQLAlchemy can in the listeners of an `AsyncSession`.
Wait = Callable[[Awaitable[None]], object]

#: The deferred releases of this context, by the name of their lock. Each acquisition reads it.
deferred_releases: ContextVar[Optional[OrderedDict[bytes, DeferredRelease]]] = ContextVar(
    "redismutex_deferred_releases", default=None
)
# The event loop refers to its tasks only weakly.
_tasks: set[object] = set()


class Mutex(Protocol):
    """What this package needs of a `MutexInner`."""

    @property
    def is_async(self) -> bool: ...
    @property
    def options(self) -> Options: ...
    def has_mocked_client(self) -> bool: ...
    def call(self, call: Any) -> Any: ...


class Transaction:
    """An outermost transaction that was used while the process held a lock."""

    #: The database's name, if the transaction is Django's.
    django_alias: Optional[str] = None

    def __init__(self, remedy: str) -> None:
        self.read_at = -inf
        self._written_at = -inf
        self._locked_rows_at = -inf
        #: The time of the last read that an UPDATE has followed.
        self._read_before_update_at = -inf
        #: What the warning about a late commit advises.
        self._remedy = remedy
        self._process = os.getpid()
        self._releases: deque[DeferredRelease] = deque()
        #: A lock that has ended before this transaction.
        self._outlasted: Optional[Name] = None

    def is_open(self) -> bool:
        raise NotImplementedError

    def listen_for_end(self) -> None:
        """Makes sure that the transaction's end calls `end`."""

    def note(self, effect: Effect, now: float) -> None:
        if effect.updates:
            self._read_before_update_at = self.read_at
        if effect.reads:
            self.read_at = now
        if effect.writes:
            self._written_at = now
        if effect.locks_rows:
            self._locked_rows_at = now

    def has_written(self, since: float) -> bool:
        """Whether it has written since then, or is going to at its next flush."""
        return self._written_at >= since

    def has_updated_after_read(self, since: float) -> bool:
        """Whether it has read since then, and an UPDATE has followed or will at its next flush."""
        return self._read_before_update_at >= since

    def add(self, release: DeferredRelease) -> None:
        # An import that locks each row must not pile them up.
        now = _log.now()
        while self._releases and self._releases[0].has_expired(now):
            self._remove(self._releases.popleft(), now)
        self._releases.append(release)

    def outlasts(self, name: Name, held_since: float) -> None:
        """Records that the lock `name` has ended, or is about to."""
        # After a row lock, the database makes the next holder wait for the commit anyway.
        if self._outlasted is None and self._locked_rows_at < held_since:
            self._outlasted = name

    def end(self, is_committed: bool, wait: Optional[Wait] = None) -> None:
        """Releases the locks for which this was the last transaction."""
        ended_at = _log.now()
        # In a forked child, the transaction and its locks are the parent's.
        if self._process != os.getpid():
            return
        while self._releases:
            release = self._remove(self._releases.popleft(), ended_at)
            if not release.transactions:
                release.run(wait)
        outlasted, self._outlasted = self._outlasted, None
        if is_committed and outlasted is not None and _log.is_first(Transaction, "late commit"):
            _log.logger.warning(
                "lock %r was released before its transaction committed, so the next holder may have read old "
                "rows (logged once per process); hint: %s",
                outlasted,
                self._remedy,
            )

    def _remove(self, release: DeferredRelease, now: float) -> DeferredRelease:
        if release.is_pending and release.until < now:
            self.outlasts(release.name, release.held_since)
        release.transactions.discard(self)
        return release


class DeferredRelease:
    """A lock that its holder has released, and that the server keeps at most `until` then."""

    def __init__(
        self,
        mutex: Mutex,
        name: Name,
        token: str,
        fence: Optional[int],
        *,
        held_since: float,
        first_released_at: float,
        until: float,
        retake_until: float,
    ) -> None:
        self.name = name
        self.token = token
        self.held_since = held_since
        #: When its owner first released the lock, which it may have taken again since.
        self.first_released_at = first_released_at
        self.until = until
        #: Until when its owner may take the lock again ahead of the queue. A transaction that does
        #: so in a loop would otherwise keep the waiters out for as long as it lasts.
        self.retake_until = retake_until
        self.transactions: set[Transaction] = set()
        #: False once the key was released or taken again.
        self.is_pending = True
        #: The token under which the owner has taken the lock again.
        self.successor: Optional[str] = None
        self._mutex = mutex
        self._fence = fence
        self._process = os.getpid()
        self._owner = lock_owner()
        self._loop = cast("asyncio.AbstractEventLoop", cpython.running_loop()) if mutex.is_async else None
        table = deferred_releases.get()
        if table is None:
            table = OrderedDict()
            deferred_releases.set(table)
        self._table = table

    def wait_for(self, transactions: list[Transaction]) -> None:
        self.transactions.update(transactions)
        table = self._table
        # A transaction may never end, so it cannot be left to remove them.
        now = _log.now()
        while table and next(iter(table.values())).has_expired(now):
            table.popitem(last=False)
        name = as_bytes(self.name)
        table.pop(name, None)
        table[name] = self
        for transaction in transactions:
            transaction.add(self)

    def is_callers(self) -> bool:
        """Whether the running thread, task or pool call has released this lock."""
        if not self.is_pending or self._process != os.getpid():
            return False
        return self._owner == lock_owner() or self._is_within_async_to_sync()

    def _is_within_async_to_sync(self) -> bool:
        """Only there does a task write in a transaction of Django. Each such call runs in a new
        task, but all that inherit this context share the transaction."""
        transactions = list(self.transactions)
        return self._loop is not None and all(one.django_alias is not None for one in transactions)

    def has_expired(self, now: float) -> bool:
        return self.until + _LATENCY_SECONDS < now

    def taken_again(self, grant: BaseGrant) -> None:
        self.is_pending = False
        self.successor = grant.value

    def outlast(self) -> None:
        """Makes the commit of each transaction warn that the lock has not protected it."""
        for transaction in list(self.transactions):
            transaction.outlasts(self.name, self.held_since)

    def give_up(self) -> None:
        """Follows a release that has not waited for the transactions."""
        self.outlast()
        self.forget()

    def forget(self) -> None:
        self.is_pending = False
        name = as_bytes(self.name)
        if self._table.get(name) is self:
            self._table.pop(name, None)

    def request(self) -> _calls.Write:
        """The release by token. It is retried only while the key may exist."""
        left = max(self.until + _LATENCY_SECONDS - _log.now(), 0.0)
        change = OwnRelease(self.token, None, left, left)
        return _calls.Write(self.name, change, min(left, _calls.RETRY_SECONDS), self._fence)

    def run(self, wait: Optional[Wait]) -> None:
        """Frees the key. A failure only delays the next holder, so it is not reported."""
        is_due = self.is_pending and not self.has_expired(_log.now())
        self.forget()
        if not is_due:
            return
        with ignoring_errors():
            if self._loop is None:
                self._mutex.call(self.request())
            elif wait is not None and cpython.running_loop() is self._loop:
                wait(self._send())
            elif self._loop.is_closed() and cpython.running_loop() is None:
                self._send_in_new_loop()
            else:
                self._loop.call_soon_threadsafe(self._start, self._loop)

    def _send_in_new_loop(self) -> None:
        """The loop of an `async_to_sync` ends before the transaction around it."""
        import asyncio

        # `asyncio.run` would replace the thread's own loop.
        with closing(asyncio.new_event_loop()) as loop:
            loop.run_until_complete(self._send())

    def _start(self, loop: asyncio.AbstractEventLoop) -> None:
        task = loop.create_task(self._send())
        _tasks.add(task)
        task.add_done_callback(_tasks.discard)

    async def _send(self) -> None:
        with suppress(MutexError):
            await self._mutex.call(self.request())


def own_release(name: Name) -> Optional[DeferredRelease]:
    """The caller's deferred release of a lock called `name`. To the caller, that lock is free. It may
    be on another server than the caller means now, which only its token can tell."""
    table = deferred_releases.get()
    release = table.get(as_bytes(name)) if table else None
    return release if release is not None and release.is_callers() else None


def own_deferred_names() -> list[Name]:
    """The locks that the caller has released, and that still wait for a commit."""
    now = _log.now()
    releases = [one for one in (deferred_releases.get() or {}).values() if one.is_callers() and now < one.until]
    return [one.name for one in releases if any(transaction.is_open() for transaction in one.transactions)]


def predecessor(name: Name, token: str) -> Optional[DeferredRelease]:
    """The deferred release whose lock was taken again under `token`."""
    table = deferred_releases.get()
    release = table.get(as_bytes(name)) if table else None
    return release if release is not None and release.successor == token else None
