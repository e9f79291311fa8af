"""The options of a `MutexTask`: their checks, and their defaults."""

from __future__ import annotations

import difflib
import hashlib
import inspect
import sys
from collections.abc import Iterator, Mapping
from numbers import Number
from typing import TYPE_CHECKING, Any, Optional, get_args
from uuid import UUID

from kombu.utils.json import dumps

from .._settings import OnBusy
from .._signatures import signature_of
from ..errors import MutexConfigError
from .celery_unique import check_options, tenant_schema
from .common import renewing
from .constant_keys import check_template, parameters_of

if TYPE_CHECKING:
    from ..celery import MutexTask

OPTIONS = ("mutex_conn", "mutex_key", "mutex_on_busy", "mutex_settings", "mutex_unique_for")
# Longer arguments are replaced by their digest in the key.
_LONGEST_TEXT = 200
# The types of the arguments that a key may show. Any other can hold a secret.
_SHOWN_TYPES = (Number, UUID, type(None))


def refuse_wrong_options(kind: type[MutexTask]) -> None:
    for name in dir(kind):
        # Celery turns every option into an attribute, including misspelt options.
        meant = difflib.get_close_matches(name, OPTIONS, 1, 0.9) if name.startswith("mut") else []
        if meant and name not in OPTIONS:
            raise MutexConfigError(f"{kind.name} has the option {name}: did you mean {meant[0]}?")
    if kind.mutex_on_busy not in get_args(OnBusy):
        raise MutexConfigError(f"mutex_on_busy is one of {', '.join(get_args(OnBusy))}, not {kind.mutex_on_busy!r}")
    if kind.mutex_unique_for is not None:
        check_options(kind)


def check_key(kind: type[MutexTask]) -> None:
    """Checks that the key groups the calls as its author has meant."""
    # A subclass may define `mutex_settings` as a property.
    settings = with_task_defaults(kind.mutex_settings) if isinstance(kind.mutex_settings, Mapping) else {}
    parameters = parameters_of(kind.run)
    if not isinstance(inspect.getattr_static(kind, "run"), (staticmethod, classmethod)):
        # The first parameter is the task itself.
        del parameters[:1]
    skips_calls = kind.mutex_on_busy == "skip"
    check_template(kind.mutex_key, kind.name, parameters, "mutex_key", skips_calls=skips_calls)
    prefix = settings.get("prefix")
    check_template(prefix, kind.name, parameters, "mutex_key, instead of a prefix", skips_calls=skips_calls)
    if settings.get("limit") is not None and kind.mutex_key is None and parameters:
        raise MutexConfigError(
            f"the limit of {kind.name} would apply to each set of arguments separately, because each has its own "
            f"key. To limit all calls together, set a key: @app.task(base=MutexTask, mutex_key={kind.name!r}, "
            f"mutex_settings={{'limit': {settings['limit']}}}, mutex_on_busy='requeue', default_retry_delay=1). "
            "To limit each set, make mutex_key a function of the arguments"
        )


def with_task_defaults(settings: Mapping[str, Any]) -> dict[str, Any]:
    """A task renews its lock, and waits for it only if `mutex_settings` says so."""
    return renewing({"blocking": settings.get("block_time", 0) != 0, **settings})


class DefaultKey:
    """The key of a task without `mutex_key`: its name, its tenant and its arguments."""

    def __init__(self, task: MutexTask) -> None:
        self._task = task
        self._known: Optional[tuple[object, inspect.Signature]] = None

    def of(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        name = self._task.name
        call = self._signature().bind(*args, **kwargs)
        call.apply_defaults()
        try:
            # Use the broker's JSON, with sorted keys, so that equal calls get equal keys.
            text: str = dumps(call.arguments, sort_keys=True)  # type: ignore[no-untyped-call]
        except TypeError as error:
            raise MutexConfigError(f"no key can be made of the arguments of {name}: set mutex_key") from error
        if len(text) > _LONGEST_TEXT or not all(isinstance(value, _SHOWN_TYPES) for value in _values(call)):
            text = hashlib.sha256(text.encode()).hexdigest()
        tenant = _tenant()
        return f"{name}:{text}" if tenant is None else f"{name}:{tenant}:{text}"

    def _signature(self) -> inspect.Signature:
        """It is read again if the body is replaced, as by a mock."""
        run = self._task.run
        known = self._known
        # Each access to a method makes a new object, which equals the earlier ones.
        if known is None or known[0] != run:
            known = self._known = (run, signature_of(run))
        return known[1]


def _values(call: inspect.BoundArguments) -> Iterator[object]:
    """The arguments, with each of `*args` and `**kwargs` by itself."""
    yield from call.args
    yield from call.kwargs.values()


def _tenant() -> Optional[str]:
    """The schema of django-tenants, unless it is the public one."""
    schema = tenant_schema()
    if not schema:
        return None
    public = getattr(sys.modules["django.conf"].settings, "PUBLIC_SCHEMA_NAME", "public")
    return None if schema == public else schema
