"""Tells whether gevent or eventlet has patched the sockets."""

from __future__ import annotations

import sys
from typing import Optional


def gevent_has_sockets() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("socket"))


def greenlets() -> bool:
    """Whether gevent or eventlet has patched the sockets."""
    return gevent_has_sockets() or unsupported_greenlets() is not None


def unsupported_greenlets() -> Optional[str]:
    """Describes a patch under which native calls would block all greenlets."""
    # On Windows, the reactor has no sockets that a hub could watch.
    if sys.platform == "win32" and gevent_has_sockets():
        return "gevent has patched the sockets"
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and patcher.is_monkey_patched("socket"):
        return "eventlet has patched the sockets"
    return None
