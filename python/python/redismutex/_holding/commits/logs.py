"""Decides which transactions belong to a lock.

A lock follows the context in which it was acquired. That includes the tasks and the `to_thread`
calls that begin under it. But that context may have been a copy that ended with the acquisition, as
with `asyncio.wait_for` or a plain dependency of FastAPI. So a lock that is released outside its
context also gets the transactions of the thread or task that releases it.
"""

from __future__ import annotations

import sys
import weakref
from contextvars import ContextVar
from typing import Any, Optional

from ... import _log
from ..._borrowed import anyio, cpython
from ..._runtime.flow import ControlFlow
from ..._runtime.threads import thread_id
from .deferred import Transaction
from .statements import Effect

#: The logs of all locks that this process holds. Without any, no statement is looked at.
live_logs: set[weakref.ref[Log]] = set()
#: The logs to which this context reports. Only locks keep them alive.
context_logs: ContextVar[tuple[weakref.ref[Log], ...]] = ContextVar("redismutex_logs", default=())
# For each transaction, when each thread or task has last used it.
_users: weakref.WeakKeyDictionary[Transaction, dict[int, float]] = weakref.WeakKeyDictionary()


class Log:
    """The transactions that are used under the locks of one thread or task."""

    # Each lock makes one, so it has no constructor.
    reference: weakref.ref[Log]
    #: When each was last used.
    uses: Optional[weakref.WeakKeyDictionary[Transaction, float]] = None
    #: When any was last used, even one that has ended since.
    used_at = 0.0
    #: Set if further locks of this flow share the log.
    flow: Optional[ControlFlow] = None

    def note(self, transaction: Transaction, now: float) -> None:
        uses = self.uses
        if uses is None:
            # Two threads may come here at once.
            uses = vars(self).setdefault("uses", weakref.WeakKeyDictionary())
        uses[transaction] = self.used_at = now

    def take_over(self, since: float) -> None:
        """Makes this context report to the log of a lock that was acquired then, if it does not."""
        if self.reference not in context_logs.get():
            for transaction in self.used_since(since):
                self.note(transaction, _log.now())
            _report_to(self)

    def used_since(self, since: float) -> list[Transaction]:
        """The transactions of a lock that was acquired then, and that the caller now has."""
        found = []
        if (uses := self.uses) is not None:
            found = [one for one in _keys(uses) if uses[one] >= since]
        if self.reference not in context_logs.get():
            anyio.warn_unless_tasks_are_known()
            callers = _callers()
            for transaction in _keys(_users):
                used_at = _users[transaction]
                if transaction not in found and any(one in used_at and used_at[one] >= since for one in callers):
                    found.append(transaction)
        return found


def begin_log() -> Log:
    """The log for a lock that this thread or task has just acquired.

    Nested locks share one log, so that a statement costs the same under any number of them. The log
    of another flow would mix up the transactions of its tasks."""
    outer = None
    for reference in context_logs.get():
        outer = reference() or outer
    if outer is not None and outer.flow is not None and outer.flow.is_here():
        return outer
    log = Log()
    log.reference = weakref.ref(log, live_logs.discard)
    live_logs.add(log.reference)
    if outer is None:
        context_logs.set((log.reference,))
    else:
        log.flow = ControlFlow()
        _report_to(log)
    return log


def _report_to(log: Log) -> None:
    context_logs.set((*(one for one in context_logs.get() if one() is not None), log.reference))


def is_under_lock() -> bool:
    return any(reference() is not None for reference in context_logs.get())


def note(transaction: Transaction, effect: Effect) -> None:
    """Records that the caller has used `transaction`."""
    now = _log.now()
    transaction.note(effect, now)
    for reference in context_logs.get():
        if (log := reference()) is not None:
            log.note(transaction, now)
    used_at = _users.setdefault(transaction, {})
    for caller in _callers():
        used_at[caller] = now


def _callers() -> list[int]:
    """Identifies the running task or thread. A worker thread of anyio counts as the task for which
    it works, because FastAPI spreads the plain functions of one request over several of them."""
    if cpython.running_loop() is not None and (task := sys.modules["asyncio"].current_task()) is not None:
        return [id(task)]
    return [id(task) for task in anyio.served_tasks()] or [thread_id()]


def _keys(table: weakref.WeakKeyDictionary[Transaction, Any]) -> list[Transaction]:
    """Unlike a loop over `table`, this cannot fail while another thread adds to it."""
    return [key for reference in table.keyrefs() if (key := reference()) is not None]
