"""Reads a client once, and yields all that a mutex needs to know of it."""

from __future__ import annotations

from typing import Any, NamedTuple, Optional, Union

from .._settings import NO_FAILOVER, Options, refuse_through_client
from .._types import FailoverSettings, ServerConfig
from . import detection, fallback_log, key_mapping, tls_verdict
from .kinds import is_async_client
from .profiles import profile
from .reasons import UnsupportedClient
from .snapshot import ClientSnapshot
from .traits import ClientTraits, tolerates_renewal


class Native(NamedTuple):
    """Locks go over a connection of our own."""

    server: ServerConfig
    is_async_client: bool
    #: While it fits, this value holds for each client of the pool. `None` if it cannot be shared.
    snapshot: Optional[ClientSnapshot]


class UseClient(NamedTuple):
    """Locks go through the user's client."""

    reason: str
    tolerates_renewal: bool
    is_async_client: bool
    #: As in `Native`.
    snapshot: Optional[ClientSnapshot]
    #: Set together with `snapshot`. Otherwise the client transport reads them when it is made.
    traits: Optional[ClientTraits]


def read_client(connection: Any, options: Options) -> Union[Native, UseClient]:
    """How a mutex with `options` reaches the server of a client, a URL or a quorum. Raises
    `TypeError` or `MutexConfigError` if it cannot. Nothing is sent."""
    # Taken first, so that it does not hide a change that another thread makes meanwhile.
    snapshot = ClientSnapshot.of(connection)
    prefers_native = options.wanted != "auto" or options.failover != NO_FAILOVER
    falls_back = options.falls_back or not prefers_native
    found = detection.detect(connection, options.wanted, falls_back, prefers_native)
    if not options.is_lock:
        key_mapping.warn_if_lock_differs(connection)
    if isinstance(found, UnsupportedClient):
        refuse_through_client(options.failover, found.reason)
        if options.wanted == "auto":
            _report_fallback(connection, options.failover, found.reason)
        return _use_client(connection, found.reason, snapshot)
    server: ServerConfig = {**found, "failover": options.failover}
    if _needs_client(server):
        return Native(server, is_async_client(connection), snapshot=None)
    # A shared value must not refer to the client.
    server["fallback"] = None
    return Native(server, is_async_client(connection), snapshot)


def read_proxied_client(client: Any, failover: FailoverSettings) -> Optional[ServerConfig]:
    """The server of the client to which a context-local proxy refers at present, or `None` if locks
    go through that client."""
    found = detection.from_client(client, falls_back=failover == NO_FAILOVER)
    if isinstance(found, UnsupportedClient):
        refuse_through_client(failover, found.reason)
        _report_fallback(client, failover, found.reason)
        return None
    return {**found, "failover": failover}


def _report_fallback(client: Any, failover: FailoverSettings, reason: str) -> None:
    """`after_restart` keeps the detection from warning, but leaves a failover's pause wanted."""
    if failover["after_restart"] is not None and not failover["skips_failover_pause"]:
        fallback_log.report(client, reason)


def _needs_client(server: ServerConfig) -> bool:
    """Whether the client is still asked: for a TLS fallback, the names of keys, or its context."""
    return tls_verdict.may_fall_back(server) or server["names"] is not None or server["proxy"] is not None


def _use_client(client: Any, reason: str, snapshot: Optional[ClientSnapshot]) -> UseClient:
    is_async = is_async_client(client)
    renews = tolerates_renewal(client, is_async)
    if snapshot is not None and _takes_commands_as_they_are(client):
        return UseClient(reason, renews, is_async, snapshot, ClientTraits.of(client))
    return UseClient(reason, renews, is_async, snapshot=None, traits=None)


def _takes_commands_as_they_are(client: Any) -> bool:
    """Whether no wrapper has to be bypassed, and no key renamed."""
    found = profile(client)
    return found.client is client and found.names is None
