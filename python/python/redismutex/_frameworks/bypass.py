"""Detects tasks that are meant to have a lock, but whose queue never calls the code that takes it."""

from __future__ import annotations

import inspect
from collections.abc import Collection
from operator import attrgetter
from types import CodeType, FunctionType
from typing import Any, NamedTuple

from .._log import logger
from .._runtime.interrupts import ignoring_errors

_UNLOCKED_IN_WORKERS = "workers run %s without its lock: put @%s below %s's decorator, directly above def"
# Prefect registers nothing, so a direct call is locked. But a wrapper has none of a task's methods.
_UNLOCKED_IN_PREFECT = (
    "%s.fn runs without its lock, and methods such as submit and serve are missing: put @%s below %s's "
    "decorator, directly above def"
)


class _Queue(NamedTuple):
    name: str
    #: The attribute of a task that has its name.
    name_attribute: str = "__qualname__"
    warning: str = _UNLOCKED_IN_WORKERS


# RQ is absent because its workers import a job by name, and so find the outermost decorator.
_QUEUES_BY_TASK_CLASS = {
    ("airflow", "_TaskDecorator"): _Queue("Airflow"),
    ("celery", "Task"): _Queue("Celery"),
    ("dagster", "AssetsDefinition"): _Queue("Dagster", "node_def.name"),
    ("dagster", "OpDefinition"): _Queue("Dagster"),
    ("dramatiq", "Actor"): _Queue("Dramatiq", "actor_name"),
    ("huey", "TaskWrapper"): _Queue("Huey", "func.__qualname__"),
    ("prefect", "Flow"): _Queue("Prefect", warning=_UNLOCKED_IN_PREFECT),
    ("prefect", "Task"): _Queue("Prefect", warning=_UNLOCKED_IN_PREFECT),
    ("procrastinate", "Task"): _Queue("Procrastinate", "name"),
    ("ray", "RemoteFunction"): _Queue("Ray", "remote.__qualname__"),
    ("taskiq", "AsyncTaskiqDecoratedTask"): _Queue("Taskiq", "task_name"),
}


def warn_if_task(function: object, name: str, decorator: str) -> None:
    """Logs if `function` is already the task of a queue, whose workers call no later wrapper. `name`
    stands in if the task does not tell its own."""
    # Unlike `type`, `__class__` sees through Celery's proxies.
    for base in function.__class__.__mro__:
        package = str(base.__module__).partition(".")[0]
        if queue := _QUEUES_BY_TASK_CLASS.get((package, base.__name__)):
            with ignoring_errors():
                name = str(attrgetter(queue.name_attribute)(function))
            logger.warning(queue.warning, name, decorator, queue.name)
            return


def bypasses_call(kind: type, locking: type, is_eager: bool) -> bool:
    """Whether a `__call__` of `kind` runs the body without that of `locking`.

    A call that has not reached `locking` proves nothing by itself: a correct `__call__` may return
    or raise before its `super().__call__`, and then the body has not run."""
    for base in kind.__mro__[: kind.__mro__.index(locking)]:
        call = vars(base).get("__call__")
        # Sentry puts a wrapper of the inherited `__call__` on each task's class.
        if not isinstance(call, FunctionType) or inspect.unwrap(call) is vars(locking)["__call__"]:
            continue
        names = _names_used_by(call)
        delegates = "super" in names or any(
            one.__name__ in names for one in base.__mro__ if issubclass(one, locking)
        )
        # A `__call__` that has both ways may leave out the lock on purpose in tests.
        if not delegates or ("run" in names and not is_eager):
            return True
    return False


def has_unread_options(task: Any, options: Collection[str]) -> bool:
    """Whether a Celery task was given some of `options` in vain. A class with its own locking may
    use these names."""
    kind = type(task)
    present = {name for name in options if getattr(kind, name, None) is not None}
    if not any(_is_own_option(task, name) for name in present):
        return False
    members = [member for base in kind.__mro__ for member in list(vars(base).values())]
    return all(present.isdisjoint(_names_used_by(member)) for member in members)


def _is_own_option(task: Any, name: str) -> bool:
    """Whether the option shows that this task is meant to have a lock. An option of a base class or
    of an annotation of many tasks does not, except for a base class's `mutex_key`."""
    from celery.app.annotations import resolve_all

    if name not in vars(type(task)):
        # A base class that names a key is there to lock, and lacks `MutexTask` by mistake.
        return name == "mutex_key"
    # Celery writes annotations into the task's class, where they look like its own options.
    annotations = task.app.annotations
    if any(name in one.get(task.name, ()) for one in annotations if isinstance(one, dict)):
        return True
    return not any(name in annotated for annotated in resolve_all(annotations, type(task)))


def _names_used_by(member: object) -> set[str]:
    if type(member) is property:
        member = member.fget
    if type(member) is not FunctionType:
        return set()
    return _names_in(getattr(inspect.unwrap(member), "__code__", member.__code__))


def _names_in(code: CodeType) -> set[str]:
    names = set(code.co_names)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            names |= _names_in(constant)
        elif isinstance(constant, str):
            # The argument of a `getattr`.
            names.add(constant)
    return names
