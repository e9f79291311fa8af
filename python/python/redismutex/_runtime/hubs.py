"""Finds out whether a wait must let the other greenlets of gevent or eventlet run."""

from __future__ import annotations

import select
import socket
import threading
import time
from importlib import import_module
from typing import Optional

from .._borrowed import eventlet, gevent

LIBRARIES = ("gevent", "eventlet")


def library_of(function: object) -> Optional[str]:
    """Returns "gevent" or "eventlet" if one of them defines `function`."""
    package = str(getattr(function, "__module__", None)).partition(".")[0]
    return package if package in LIBRARIES else None


def patching_library() -> Optional[str]:
    """The library that has patched any of `socket`, `time`, `thread` and `select`. The program may
    then hold a lock in one greenlet while another waits for it."""
    patchable = (socket.socket, time.sleep, threading.get_ident, select.select)
    return next(filter(None, map(library_of, patchable)), None)


def switching_library() -> Optional[str]:
    """The library by whose `sleep` the caller can let other greenlets run.

    A thread without a hub has no such greenlets, and a `sleep` would make a hub whose descriptors
    are never closed. The hub itself, which runs callbacks and signal handlers, cannot sleep."""
    library = patching_library()
    if library is None:
        return None
    hub = gevent.existing_hub() if library == "gevent" else eventlet.existing_hub()
    return None if hub is None or hub is import_module("greenlet").getcurrent() else library
