"""Refuses a decorator above that of a task, because the task's queue never calls it."""

from __future__ import annotations

from operator import attrgetter
from typing import NamedTuple, Optional

from .._log import logger
from .._origins import base_where, package_of
from .._runtime.interrupts import ignoring_errors


class _Queue(NamedTuple):
    name: str
    #: The attribute of a task that has its name.
    name_attribute: str = "__qualname__"
    #: Whether the queue registers nothing, so that a call of the wrapper is locked. The wrapper
    #: still has none of the task's methods.
    is_called_directly: bool = False


# RQ is absent because its workers import a job by name, and so find the outermost decorator.
_QUEUES_BY_TASK_CLASS = {
    ("airflow", "_TaskDecorator"): _Queue("Airflow"),
    ("celery", "Task"): _Queue("Celery"),
    ("dagster", "AssetsDefinition"): _Queue("Dagster", "node_def.name"),
    ("dagster", "OpDefinition"): _Queue("Dagster"),
    ("dramatiq", "Actor"): _Queue("Dramatiq", "actor_name"),
    ("huey", "TaskWrapper"): _Queue("Huey", "func.__qualname__"),
    ("prefect", "Flow"): _Queue("Prefect", is_called_directly=True),
    ("prefect", "Task"): _Queue("Prefect", is_called_directly=True),
    ("procrastinate", "Task"): _Queue("Procrastinate", "name"),
    ("ray", "RemoteFunction"): _Queue("Ray", "remote.__qualname__"),
    ("taskiq", "AsyncTaskiqDecoratedTask"): _Queue("Taskiq", "task_name"),
}


def refuse_task(function: object, name: str, decorator: str) -> None:
    """Raises if `function` is already the task of a queue, whose workers call no later wrapper.
    `name` stands in if the task does not tell its own."""
    # Unlike `type`, `__class__` sees through Celery's proxies.
    base = base_where(function.__class__, _queue_of)
    if base is None or (queue := _queue_of(base)) is None:
        return
    with ignoring_errors():
        name = str(attrgetter(queue.name_attribute)(function))
    remedy = f"put @{decorator} below {queue.name}'s decorator, directly above def"
    if not queue.is_called_directly:
        raise TypeError(f"workers would run {name} without its lock: {remedy}")
    logger.warning(
        "%s.fn runs without its lock, and methods such as submit and serve are missing: %s", name, remedy
    )


def _queue_of(kind: type) -> Optional[_Queue]:
    return _QUEUES_BY_TASK_CLASS.get((package_of(kind), kind.__name__))
