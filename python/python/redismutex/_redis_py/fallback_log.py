"""Tells the user that a client has fallen back to the client transport, and what that costs."""

from __future__ import annotations

import logging
import os
from typing import Any

from .. import _log
from .._origins import base_from
from . import overrides, patches, proxies, reasons, topology
from .probe import is_probe
from .wrappers import is_mock


def report_lock_settings(names: tuple[str, ...]) -> None:
    """Warns once for each process that a client was made from a URL with parameters of redismutex."""
    message = (
        f"the client has been given {', '.join(names)}, which only redismutex understands. There it protects no "
        "lock against a failover, and makes the client's commands fail. Pass it as an argument of the lock, or "
        "give redismutex the URL itself. In Django, put that URL in the cache's LOCK_SERVER, not in LOCATION"
    )
    _log.once(_log.logger, message, topic=f"{os.getpid()} {message}")


def report(connection: Any, reason: str) -> None:
    """Warns once for each process and reason, because a program may make a client per request."""
    client = proxies.unwrap(connection)
    pool = getattr(client, "connection_pool", None)
    message = f"locks go through the client: {reason}"
    if is_probe(client):
        return
    # A `MultiDBClient` has a warning of its own.
    if isinstance(reason, reasons.Mocked) or _is_test_double(client, pool) or topology.switches_databases(client):
        _log.once(pool or client, message, logging.INFO)
        return
    remedy = "pass the server's URL or a plain client"
    if patches.sockets():
        remedy = "run without that patch"
    elif isinstance(reason, reasons.Remediable):
        remedy = reason.remedy
    _log.once(
        _log.logger,
        f"{message}. They get no failover pause and are not restored, so a lock can have two holders after a "
        f"failover or a restart. For that protection, {remedy}. To accept the risk, pass transport='client'",
        topic=f"{os.getpid()} {reason}",
    )


def _is_test_double(client: Any, pool: Any) -> bool:
    kinds = (type(client), getattr(pool, "connection_class", None))
    is_fake = any(isinstance(kind, type) and base_from(kind, ("fakeredis",)) for kind in kinds)
    return is_fake or is_mock(client) or is_mock(pool) or overrides.is_mocked(client)
