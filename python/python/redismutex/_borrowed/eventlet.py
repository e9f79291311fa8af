"""The private names of eventlet."""

from __future__ import annotations

from importlib import import_module
from types import FunctionType
from typing import Any

from .base import Borrowed, Library
from .pool import Pool

EVENTLET = Library("eventlet", "eventlet")


def _hubs_have(hubs: Any, name: str) -> bool:
    if name == "_threadlocal":
        return hasattr(hubs, name)
    # Only a thread with a hub has `_threadlocal.hub`, so look for a function that uses it.
    functions = [one for one in vars(hubs).values() if isinstance(one, FunctionType)]
    return any({"_threadlocal", "hub"} <= set(one.__code__.co_names) for one in functions)


HUB = Borrowed(
    EVENTLET,
    ["_threadlocal", "_threadlocal.hub"],
    cannot="wait without making a hub in each thread, whose descriptors stay open",
    has=_hubs_have,
)
POOL = Pool(EVENTLET, loops=["tworker"])


def existing_hub() -> object:
    """The greenlet of this thread's hub, or `None`. The public `get_hub` would make a hub."""
    hubs = import_module("eventlet.hubs")
    hub = getattr(hubs._threadlocal, "hub", None) if HUB.is_usable(hubs) else hubs.get_hub()
    return None if hub is None else hub.greenlet
