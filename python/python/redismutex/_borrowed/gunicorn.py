"""The undocumented name of gunicorn: the function that calls the hook `post_fork`."""

from __future__ import annotations

import sys

from .base import Borrowed, Library
from .callers import is_inside

ARBITER = Borrowed(
    Library("gunicorn", "gunicorn"),
    ["Arbiter.spawn_worker"],
    cannot="tell whether a gevent or eventlet worker is about to patch the threads of this scheduler",
    remedy="make sure that the scheduler starts in post_worker_init",
)


def is_spawning_worker() -> bool:
    """Whether the caller runs in a worker of gunicorn, or in one of its hooks."""
    arbiter = sys.modules.get("gunicorn.arbiter")
    if arbiter is not None:
        ARBITER.is_usable(arbiter)
    return is_inside("spawn_worker")
