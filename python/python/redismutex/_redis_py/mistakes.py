"""Refuses the clients with which no transport can lock as the program intends."""

from __future__ import annotations

from typing import Any

from ..errors import MutexConfigError
from . import proxies

# The parameters of a redismutex URL that redis-py's `from_url` hands to connections that reject
# them.
LOCK_SETTINGS = {
    "longest_lease", "after_restart", "after_failover", "acknowledged_by", "fence_retention", "reply_timeout",
    "batch", "expiry",
}  # fmt: skip


def refuse_replica(client: Any) -> None:
    """Raises for a client from `Sentinel.slave_for`, which cannot write locks."""
    if getattr(getattr(proxies.unwrap(client), "connection_pool", None), "is_master", True) is False:
        raise MutexConfigError("this client reads from a replica: pass the client from master_for()")


def refuse_swallowed_settings(connection: Any) -> None:
    """redis-py's `from_url` leaves all that follows a second `?` in the value before it."""
    if _has_swallowed_setting(proxies.unwrap(connection)):
        raise MutexConfigError(
            "the client's URL has a second ?, which has swallowed the setting after it: write & between "
            "parameters, and give redismutex the URL itself, or pass that setting as an argument of the lock"
        )


def _has_swallowed_setting(client: Any) -> bool:
    # A cluster client keeps its settings itself, or in its manager of nodes.
    owners = (getattr(client, "connection_pool", None), client, getattr(client, "nodes_manager", None))
    for owner in owners:
        settings = getattr(owner, "connection_kwargs", None)
        if isinstance(settings, dict) and settings:
            texts = [value for value in settings.values() if isinstance(value, str) and "?" in value]
            return any(f"?{ours}=" in text for text in texts for ours in LOCK_SETTINGS)
    return False
