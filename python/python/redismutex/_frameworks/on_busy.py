"""What a call of a decorated function does for each value of `on_busy`. Only Celery needs more than
to raise or to skip."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Any, Callable

from ..errors import MutexError, MutexPausedError, MutexUnavailableError
from ..mutex import RedisMutex
from .celery_task import acquire_if_repeated, acquire_unless_far_off, requeue_later, retry_later, short_young_wait


class BusyMode:
    """The part of one call that depends on `on_busy`. With any value, a Celery task is requeued
    at a server that has just started."""

    def __init__(self, task: Any, args: tuple[Any, ...]) -> None:
        self._task = task
        self._args = args

    def acquiring(self) -> AbstractContextManager[None]:
        """Surrounds the acquisition."""
        return nullcontext() if self._task is None else short_young_wait(self._task)

    def acquire_for_task(self, mutex: RedisMutex, key: Any, acquire: Callable[..., Any]) -> Any:
        """The result of `acquire(mutex, key)` if a Celery task has to wait in its own way. With
        `None`, the decorator acquires as usual. It does not call this for an `async def`."""
        return None

    def busy(self, error: MutexError) -> None:
        """Handles a busy lock. If this returns, the call is skipped."""

    def failed(self, error: MutexError) -> None:
        """Handles any other error of the acquisition. If this returns, `error` is raised."""
        if self._task is not None and isinstance(error, MutexPausedError) and error._is_young_wait:
            requeue_later(self._task, error, {})


class Raise(BusyMode):
    def busy(self, error: MutexError) -> None:
        raise error


class Skip(BusyMode):
    """A task that was retried or redelivered first waits out the lease of its earlier attempt."""

    def acquire_for_task(self, mutex: RedisMutex, key: Any, acquire: Callable[..., Any]) -> Any:
        if self._task is None:
            return None
        return acquire_if_repeated(self._task, mutex, key, acquire)


class Retry(BusyMode):
    """Raises Celery's `Retry`, which frees the worker for other tasks."""

    def busy(self, error: MutexError) -> None:
        if not self._is_bound():
            raise TypeError("on_busy='retry' is for Celery tasks with bind=True") from error
        raise retry_later(self._args[0], error)

    def failed(self, error: MutexError) -> None:
        super().failed(error)
        if isinstance(error, MutexPausedError) and self._is_bound():
            raise retry_later(self._args[0], error)

    def _is_bound(self) -> bool:
        """Whether the first argument is a task, as with `bind=True`."""
        return bool(self._args) and getattr(self._args[0], "retry", None) is not None


class Requeue(BusyMode):
    """Sends the task back to the broker. If no worker has made the call, this is like `Raise`."""

    def acquire_for_task(self, mutex: RedisMutex, key: Any, acquire: Callable[..., Any]) -> Any:
        if self._task is None:
            return None
        return acquire_unless_far_off(mutex, partial(acquire, mutex, key))

    def busy(self, error: MutexError) -> None:
        if self._task is None:
            raise error
        requeue_later(self._task, error, {})

    def failed(self, error: MutexError) -> None:
        if self._task is not None and isinstance(error, MutexUnavailableError):
            requeue_later(self._task, error, {})


_MODES: dict[str, type[BusyMode]] = {"raise": Raise, "skip": Skip, "retry": Retry, "requeue": Requeue}


def busy_mode(on_busy: str, args: tuple[Any, ...], task: Any = None) -> BusyMode:
    """The mode for one call with `args`. `task` is the result of `task_of`. A program may reassign
    `on_busy`."""
    return _MODES.get(on_busy, BusyMode)(task, args)
