"""What the framework modules and the decorators share: settings, error reports and the skip log."""

from __future__ import annotations

import inspect
import logging
from collections.abc import Mapping
from typing import Any, Optional

from .._keys import Key
from .._mutex.base import Configured, check_settings
from .._settings import seconds
from ..errors import MutexConfigError
from ..guard import Holder

logger = logging.getLogger("redismutex")

# A process that was killed keeps the others out for no longer than this.
_EXPIRY_SECONDS = 30.0


def renewing(settings: Mapping[str, Any]) -> dict[str, Any]:
    """The user's settings of `RedisMutex`, validated, over defaults for a lock that is renewed."""
    parameters = list(inspect.signature(Configured).parameters.values())[1:]
    defaults = {parameter.name: parameter.default for parameter in parameters}
    for name in settings:
        if name not in defaults:
            raise TypeError(f"RedisMutex has no setting {name!r}; its settings are {', '.join(defaults)}")
    expiry = _EXPIRY_SECONDS
    if settings.get("longest_lease") is not None:
        expiry = min(expiry, seconds("longest_lease", settings["longest_lease"]))
    merged = {"renew": True, "expiry": expiry, **settings}
    check_settings(**{**defaults, **merged})
    return merged


def without_frames(error: Exception) -> Exception:
    """`error` without the frames that parsed a URL or logged in: Django's error page and error
    trackers print their local variables, passwords included."""
    cause: Optional[BaseException] = error
    while cause is not None:
        cause.__traceback__, cause.__suppress_context__ = None, True
        cause = cause.__cause__
    return error


def connect(kind: Any, conn: Any, settings: Mapping[str, Any]) -> Any:
    """`kind(conn, **settings)`, whose errors leave `without_frames`."""
    try:
        return kind(conn, **settings)
    except (MutexConfigError, TypeError) as error:
        del conn
        raise without_frames(error) from error.__cause__


def log_skip(name: str, key: Optional[Key], holder: Optional[Holder]) -> None:
    """A warning, so that it shows at the default level of Python and of a Celery worker."""
    label = repr(holder.label) if holder is not None and holder.label else "another client"
    logger.warning("skipped %s: %r is held by %s", name, key, label)
