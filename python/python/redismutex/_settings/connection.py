"""The settings that belong to a native connection, and not to one lock."""

from __future__ import annotations

from typing import Optional, get_args

from .._types import FailoverSettings
from ..errors import MutexConfigError
from .values import AfterFailover, AfterRestart, Seconds, count, optional_lease

#: The value when no failover setting is given, so the URL or the core's defaults apply.
NO_FAILOVER: FailoverSettings = {
    "longest_lease": None,
    "after_restart": None,
    "acknowledged_by": None,
    "skips_failover_pause": None,
    "fence_retention": None,
    "reply_timeout": None,
}


def failover(
    longest_lease: Optional[Seconds] = None,
    after_restart: Optional[AfterRestart] = None,
    acknowledged_by: Optional[int] = None,
    after_failover: Optional[AfterFailover] = None,
    fence_retention: Optional[Seconds] = None,
    reply_timeout: Optional[Seconds] = None,
) -> FailoverSettings:
    longest = optional_lease("longest_lease", longest_lease)
    if after_restart not in (None, *get_args(AfterRestart)):
        raise MutexConfigError(
            f"after_restart is 'pause', 'always_pause', 'local' or 'grant_at_once', not {after_restart!r}"
        )
    if after_failover not in (None, *get_args(AfterFailover)):
        raise MutexConfigError(f"after_failover is 'pause' or 'grant_at_once', not {after_failover!r}")
    if acknowledged_by is not None:
        count("acknowledged_by", acknowledged_by)
    skips_failover_pause = None if after_failover is None else after_failover == "grant_at_once"
    return {
        "longest_lease": longest,
        "after_restart": after_restart,
        "acknowledged_by": acknowledged_by,
        "skips_failover_pause": skips_failover_pause,
        "fence_retention": optional_lease("fence_retention", fence_retention),
        "reply_timeout": optional_lease("reply_timeout", reply_timeout),
    }


def obeyed_through_client(settings: FailoverSettings) -> FailoverSettings:
    """The part of `settings` that the client transport obeys: a shorter wait at a young server."""
    after_restart = settings["after_restart"]
    return {
        **NO_FAILOVER,
        "after_restart": after_restart if after_restart in ("local", "grant_at_once") else None,
        "skips_failover_pause": settings["skips_failover_pause"] or None,
    }


def after_restart_through_client(settings: FailoverSettings) -> Optional[str]:
    return "grant_at_once" if settings["skips_failover_pause"] else settings["after_restart"]


def refuse_through_client(settings: FailoverSettings, reason: str) -> None:
    """Raises `MutexConfigError` if a setting asks for more than the client transport can do."""
    if settings["reply_timeout"] is not None:
        raise MutexConfigError(
            f"reply_timeout needs the native transport, but locks go through the client: {reason}. "
            "Set the client's socket_timeout instead"
        )
    if settings != obeyed_through_client(settings):
        raise MutexConfigError(
            "fence_retention, longest_lease, acknowledged_by, and a pause by after_failover or after_restart "
            f"need the native transport, but locks go through the client: {reason}"
        )
