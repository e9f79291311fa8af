"""The private names of gevent."""

from __future__ import annotations

from importlib import import_module

from .base import Borrowed, Library

GEVENT = Library("gevent", "gevent")

HUB = Borrowed(GEVENT, ["_get_hub"], cannot="wait without making a hub in each thread, whose descriptors stay open")


def existing_hub() -> object:
    """The hub of this thread, or `None`. The public `get_hub` would make one."""
    module = import_module("gevent.hub")
    return module._get_hub() if HUB.is_usable(module) else module.get_hub()
