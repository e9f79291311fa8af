"""How a Celery task waits for the lock of its own earlier delivery. Imports Celery lazily."""

from __future__ import annotations

import inspect
import math
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Callable, NoReturn

from .._keys import Key
from .._log import logger
from .._settings import seconds, waiting
from ..errors import BlockTimeExceedError, MutexLockError
from ..mutex import RedisMutex

# The share of its time limit that a delivery may spend waiting; the rest is for the body.
_WAIT_SHARE = 0.1
# The header of a requeued message that holds its wait's id and the seconds waited so far.
_WAITED_HEADER = "redismutex_waited"


def log_name(task: Any) -> str:
    """The task's name in the format of Celery's log."""
    return f"{task.name}[{task.request.id}]"


@contextmanager
def time_limited_wait(task: Any, key: Key, headers: Callable[[], dict[str, Any]]) -> Iterator[Callable[[], float]]:
    """Yields a function that returns the seconds for which the delivery may still wait for `key`.
    When that time is up, the message is requeued with `headers()` and `Ignore` is raised."""
    from celery.exceptions import Ignore, SoftTimeLimitExceeded

    hard, soft = task.request.timelimit or (None, None)
    limit = min(hard or task.time_limit or math.inf, soft or task.soft_time_limit or math.inf)
    deadline: float = time.monotonic() + limit * _WAIT_SHARE

    def requeue() -> NoReturn:
        # Send a new message, because `Reject` needs `acks_late` and `retry` uses up an attempt.
        task.signature_from_request().apply_async(headers={**(task.request.headers or {}), **headers()})
        logger.warning("requeued %s: its time limit is too short to wait for %r", log_name(task), key)
        raise Ignore

    def time_left() -> float:
        left = deadline - time.monotonic()
        if left <= 0:
            requeue()
        return left

    try:
        yield time_left
    except SoftTimeLimitExceeded:
        # A time limit from the worker's command line is not part of `limit`, so it may expire
        # first.
        requeue()


def acquire_if_repeated(function: Any, mutex: RedisMutex, key: Any, acquire: Callable[..., Any]) -> Any:
    """Waits out the lease of an earlier delivery if `function` is the body of a Celery task that
    was retried or redelivered. Returns the guard from `acquire`, and `None` for any other call."""
    task = _task_of(function)
    if task is None:
        return None
    request, started = task.request, time.monotonic()
    wait_id = f"{request.id}:{request.retries}:{key!r}"
    requeued_id, _, waited = (request.get(_WAITED_HEADER) or "").rpartition(" ")
    if not (request.delivery_info or {}).get("redelivered"):
        if requeued_id == wait_id:
            started -= float(waited)
        elif not request.retries:
            return None
    timeout = waiting(mutex.block_time if mutex.blocking else 0)
    deadline = started + max(timeout, seconds("expiry", mutex.expiry) + 1)
    with time_limited_wait(task, key, lambda: {_WAITED_HEADER: f"{wait_id} {time.monotonic() - started}"}) as left:
        while True:
            block_time = min(max(deadline - time.monotonic(), 0), left(), waiting(None))
            try:
                return acquire(mutex, key, blocking=True, block_time=block_time)
            except BlockTimeExceedError as error:
                # Retry until the deadline, unless this thread holds the lock (`MutexLockError`).
                if isinstance(error, MutexLockError) or time.monotonic() >= deadline:
                    raise


def _task_of(function: Any) -> Any:
    """The running task if a worker has just called `function` as the task's body, else `None`."""
    state = sys.modules.get("celery._state")
    task = None if state is None else state.get_current_task()
    if task is None or task.request.is_eager or inspect.unwrap(task.run) is not inspect.unwrap(function):
        return None
    # Only the first call counts: a recursive call must not requeue a body that has begun.
    called = vars(task.request).setdefault("_redismutex_called", [])
    if function in called:
        return None
    called.append(function)
    return task
