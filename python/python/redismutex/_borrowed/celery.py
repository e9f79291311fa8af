"""What `MutexTask` and the decorators borrow from Celery.

This module does not import Celery, because each decorator asks it for the running task.
"""

from __future__ import annotations

import re
import sys
from typing import Any

from .base import Borrowed, Library

CELERY = Library("Celery", "celery")

# Celery has no public way to mark a setting as a secret.
SECRETS = Borrowed(
    CELERY,
    ["HIDDEN_SETTINGS"],
    cannot="hide the setting mutex_conn from `celery report`, `inspect conf` and Flower",
    remedy="set mutex_conn on the task instead of the app",
)
STATE = Borrowed(
    CELERY,
    ["get_current_task"],
    cannot="let a decorated task retry, requeue, or wait out the lease of its earlier delivery",
    remedy="use MutexTask",
)


def running_task() -> Any:
    """The task that this thread runs, or `None`. The public `celery.current_task` would not do,
    because users' tests replace it with a stub."""
    state = sys.modules.get("celery._state")
    # Celery runs tasks in `celery.app.trace`. Before that is loaded, `state` may be absent or
    # still loading in another thread.
    if "celery.app.trace" not in sys.modules and not hasattr(state, "get_current_task"):
        return None
    return state.get_current_task() if STATE.is_usable(state) and state is not None else None


def hide_setting(name: str) -> None:
    """Runs during an import, so it leaves the warning to `warn_unless_hidden`."""
    from celery.app import utils

    if hasattr(utils, "HIDDEN_SETTINGS"):
        utils.HIDDEN_SETTINGS = re.compile(f"{utils.HIDDEN_SETTINGS.pattern}|{name}", re.IGNORECASE)


def warn_unless_hidden() -> None:
    from celery.app import utils

    SECRETS.is_usable(utils)
