"""Asks Celery's result backend whether a task has ended, without holding up a sender."""

from __future__ import annotations

import contextlib
from typing import Optional

from celery import states
from celery.app.task import Task
from celery.backends.base import KeyValueStoreBackend

from .. import _log
from .._runtime.interrupts import raise_if_interrupt

# How long a sender waits for a silent backend, and how long it then goes on without asking.
_TIMEOUT_SECONDS = 0.25
_SKIP_SECONDS = 10.0


class Results:
    """The results of one task."""

    def __init__(self, task: Task) -> None:
        self._task = task
        # Each concurrent sender needs its own, because `redis_max_connections` limits an instance.
        self._idle_backends: list[KeyValueStoreBackend] = []
        # Set from a failure until the next answer, and so also after the skipping has ended.
        self._retry_at: Optional[float] = None

    def has_ended(self, task_id: str) -> bool:
        """`False` if the backend cannot tell. To send the call instead would not help: Celery
        subscribes to the result first, and raises if the backend is down."""
        if _log.now() < (self._retry_at or 0.0):
            return False
        try:
            state = self._state(task_id)
        except Exception as error:
            raise_if_interrupt(error)
            # Besides redis-py, the result's serializer and a subclass of the backend can raise.
            is_new_outage = self._retry_at is None
            self._retry_at = _log.now() + _SKIP_SECONDS
            if is_new_outage:
                _log.logger.warning(
                    "calls of %s may be merged into a task that has ended: "
                    "check that this process can read its result backend (%s)",
                    self._task.name,
                    str(error),
                )
            return False
        if self._retry_at is not None:
            self._retry_at = None
            _log.logger.warning("the result backend of %s can be read again", self._task.name)
        return state in states.READY_STATES

    def _state(self, task_id: str) -> Optional[str]:
        backend = self._take_backend()
        if backend is None:
            return None
        try:
            # `get_state` would retry for ever under `result_backend_always_retry`.
            stored = backend.get(backend.get_key_for_task(task_id))
            return backend.decode(stored)["status"] if stored else None
        finally:
            self._idle_backends.append(backend)

    def _take_backend(self) -> Optional[KeyValueStoreBackend]:
        with contextlib.suppress(IndexError):
            return self._idle_backends.pop()
        return _impatient_backend(self._task)


def _impatient_backend(task: Task) -> Optional[KeyValueStoreBackend]:
    """Another instance of a Redis backend, because the app's own waits 120 s for a reply."""
    # This imports redis-py, which other users of `MutexTask` need not load.
    from celery.backends.redis import RedisBackend, SentinelBackend

    # The timeouts would not apply to the Sentinels themselves.
    if not isinstance(task.backend, RedisBackend) or isinstance(task.backend, SentinelBackend):
        return None
    backend = type(task.backend)(app=task.app, url=task.backend.url)
    backend.connparams = {**task.backend.connparams, "socket_timeout": _TIMEOUT_SECONDS, "retry_on_timeout": False}
    # Celery leaves this one out for a unix socket.
    if "socket_connect_timeout" in backend.connparams:
        backend.connparams["socket_connect_timeout"] = _TIMEOUT_SECONDS
    return backend
