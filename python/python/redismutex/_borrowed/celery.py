"""What `MutexTask` borrows from Celery, which has no public way to mark a setting as a secret."""

from __future__ import annotations

import re

from celery.app import utils

from .base import Borrowed, Library

SECRETS = Borrowed(
    Library("Celery", "celery"),
    ["HIDDEN_SETTINGS"],
    cannot="hide the setting mutex_conn from `celery report`, `inspect conf` and Flower",
    remedy="set mutex_conn on the task instead of the app",
)


def hide_setting(name: str) -> None:
    """Runs during an import, so it leaves the warning to `warn_unless_hidden`."""
    if hasattr(utils, "HIDDEN_SETTINGS"):
        utils.HIDDEN_SETTINGS = re.compile(f"{utils.HIDDEN_SETTINGS.pattern}|{name}", re.IGNORECASE)


def warn_unless_hidden() -> None:
    SECRETS.is_usable(utils)
