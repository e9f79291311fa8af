"""Tells for which task a worker thread of anyio works. The call has only a copy of that task's
context, and anyio has no public way to ask."""

from __future__ import annotations

import sys
import threading
from typing import Any

from .base import Borrowed, Library, has_attribute

ANYIO = Library("anyio", "anyio")

_SCOPE = "threadlocals.current_cancel_scope"
WORKER = Borrowed(
    ANYIO,
    ["threadlocals", _SCOPE, f"{_SCOPE}._host_task", f"{_SCOPE}._child_scopes"],
    cannot="keep a lock that a worker thread releases until the commit",
    remedy="take the lock in the function that writes",
)


def served_tasks() -> list[object]:
    """The task that waits for the running thread, or nothing if this is no worker of anyio.

    The worker knows the cancel scope around the call. If that is a task group's, it belongs to the
    task's parent, and one of the scopes within it belongs to the task. The result then has them all."""
    try:
        scope = _module().threadlocals.current_cancel_scope
        tasks = [one._host_task for one in (scope, *scope._child_scopes)]
    except AttributeError:
        return []
    return [task for task in tasks if task is not None]


def warn_unless_tasks_are_known() -> None:
    # anyio gives each of its workers this name.
    if threading.current_thread().name == "AnyIO worker thread":
        for name in WORKER.names:
            if not has_attribute(_module(), name):
                WORKER.warn_once(name)


def _module() -> Any:
    return sys.modules.get("anyio._core._eventloop")
