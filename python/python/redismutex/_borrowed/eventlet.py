"""The private name of eventlet."""

from __future__ import annotations

from importlib import import_module

from .base import Borrowed, Library

EVENTLET = Library("eventlet", "eventlet")

HUB = Borrowed(
    EVENTLET, ["_threadlocal"], cannot="wait without making a hub in each thread, whose descriptors stay open"
)


def existing_hub() -> object:
    """The greenlet of this thread's hub, or `None`. The public `get_hub` would make a hub."""
    hubs = import_module("eventlet.hubs")
    if not HUB.is_usable(hubs):
        return hubs.get_hub().greenlet
    # Not by its name, because a renamed attribute would look like a thread without a hub.
    for value in list(vars(hubs._threadlocal).values()):
        if not isinstance(value, type) and hasattr(value, "greenlet"):
            return value.greenlet
    return None
