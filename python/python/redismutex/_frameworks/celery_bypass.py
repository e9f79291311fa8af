"""Refuses a Celery task that is meant to have a lock, but would run without asking for it."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Collection
from types import CodeType, FunctionType
from typing import Any, Callable

from celery.app.annotations import resolve_all
from celery.app.task import Task

from .. import _log
from .._borrowed import celery as celery_internals
from .._origins import members_of
from ..errors import MutexConfigError

# The attribute of a request that has reached the locking `__call__`.
_HAS_ASKED = "redismutex_has_asked"
# The attribute of a request whose body was refused.
_WAS_REFUSED = "redismutex_was_refused"

_CALL_SUPER = "let the __call__ of its class call super().__call__() instead of run(), or list MutexTask first"
_ADD_BASE = "its mutex_ options need base=MutexTask; rename them if they are your own"


def note_asking(task: Task) -> None:
    """The locking `__call__` calls this, so that the task's body may run."""
    if not task.request.called_directly:
        setattr(task.request, _HAS_ASKED, True)


def guard_run(kind: type[Task], may_go_unlocked: Callable[[Any], bool]) -> None:
    """Makes `run` of the class `kind` refuse a request that has not asked for its lock. A direct
    call of `run` has no request of its task, and passes."""
    run = inspect.getattr_static(kind, "run")
    # Celery may bind a class again, and a subclass inherits the guard.
    if run is inspect.getattr_static(kind, "redismutex_guarded_run", None):
        return
    check = functools.partial(_refuse_unless_asked, kind, _CALL_SUPER, may_go_unlocked)
    guarded: object
    if isinstance(run, (staticmethod, classmethod)):
        guarded = type(run)(_checked(run.__func__, check))
    elif hasattr(type(run), "__get__"):
        guarded = _checked_method(run, check)
    else:
        guarded = staticmethod(_checked(run, check))
    kind.run = kind.redismutex_guarded_run = guarded


def _checked(function: Callable[..., Any], check: Callable[[], None]) -> Callable[..., Any]:
    @functools.wraps(function)
    def run(*args: Any, **kwargs: Any) -> Any:
        check()
        return function(*args, **kwargs)

    return run


def _checked_method(method: Any, check: Callable[[], None]) -> Callable[..., Any]:
    @functools.wraps(method)
    def run(task: Task, /, *args: Any, **kwargs: Any) -> Any:
        check()
        return method.__get__(task, type(task))(*args, **kwargs)

    return run


def _refuse_unless_asked(kind: type[Task], remedy: str, may_go_unlocked: Callable[[Any], bool]) -> None:
    task = celery_internals.running_task()
    if not isinstance(task, kind) or task.request.called_directly or task.request.get(_HAS_ASKED):
        return
    if not may_go_unlocked(task):
        setattr(task.request, _WAS_REFUSED, True)
        raise MutexConfigError(f"{task.name} did not run, because it would run without its lock: {remedy}")


def guard_unread_key(task: Task) -> None:
    """For a task that is no `MutexTask`. A worker keeps the `run` that it finds at its start."""
    if "mutex_key" not in vars(type(task)) or not _has_unread_options(task, ["mutex_key"]):
        return
    check = functools.partial(_refuse_unless_asked, type(task), _ADD_BASE, _is_eager)
    # On the instance, because `autoretry_for` has put its wrapper of the body there.
    task.run = _checked(task.run, check)


def _is_eager(task: Task) -> bool:
    return bool(task.request.is_eager)


def log_unread_options(task: Task, options: Collection[str]) -> None:
    """For a task that is no `MutexTask`, and that `guard_unread_key` has let pass."""
    if _has_unread_options(task, options) and not task.request.get(_WAS_REFUSED):
        _log.once(task, f"{task.name} has run without its lock: {_ADD_BASE}")


def _has_unread_options(task: Any, options: Collection[str]) -> bool:
    """Whether a Celery task was given some of `options` in vain. A class with its own locking may
    use these names."""
    kind = type(task)
    present = {name for name in options if getattr(kind, name, None) is not None}
    if not any(_is_own_option(task, name) for name in present):
        return False
    return all(present.isdisjoint(_names_used_by(member)) for _, member in members_of(kind))


def _is_own_option(task: Any, name: str) -> bool:
    """Whether the option shows that this task is meant to have a lock. An option of a base class or
    of an annotation of many tasks does not, except for a base class's `mutex_key`."""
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
    elif type(member) is staticmethod:
        member = member.__func__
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
