"""Reads how long a client goes on in an outage, which a `Lock` follows as redis-py's lock does."""

from __future__ import annotations

from typing import Any, Optional

from .. import _core
from .._types import FailoverSettings, Patience
from . import topology

#: The `socket_timeout` of redis-py's `from_url`, whose lock `Lock` replaces.
LOCK_REPLY_TIMEOUT_SECONDS = 5.0
# Keeps `2**failures` within a float.
_MOST_RETRIES = 600
# A cluster client ignores the backoff of its `retry`, and sleeps this long in an outage.
_CLUSTER_BACKOFF_SECONDS = 0.25


def patience_of(client: Any, failover: FailoverSettings, is_native: bool) -> Optional[Patience]:
    """`None` for a URL and for a quorum. The client transport has been through the client's own
    retries when it sees an error, so it gets none."""
    is_cluster = topology.is_cluster(client)
    owner = client.nodes_manager if is_cluster else getattr(client, "connection_pool", None)
    settings = getattr(owner, "connection_kwargs", None)
    if not isinstance(settings, dict):
        return None
    retry = settings.get("retry")
    # `Retry` has no public way to read these in every version.
    count = getattr(retry, "_retries", 0)
    has_retries = bool(count or (_cluster_retries(client) if is_cluster else _has_implied_retry(settings)))
    reply_timeout = failover["reply_timeout"]
    timeout = settings.get("socket_timeout")
    is_short = isinstance(timeout, (int, float)) and 0 < timeout < LOCK_REPLY_TIMEOUT_SECONDS
    silence = timeout if is_short and not has_retries and reply_timeout is None else None
    if not is_native:
        retries = 0.0
    elif is_cluster:
        retries = _cluster_retries(client) * _CLUSTER_BACKOFF_SECONDS
    elif _retries_connection_errors(retry, settings):
        retries = _longest_backoff(retry, count)
    else:
        retries = min(_longest_backoff(retry, count), reply_timeout or LOCK_REPLY_TIMEOUT_SECONDS)
    return Patience(retries, reply_timeout or _core.LONGEST_RETRIES, silence)


def _has_implied_retry(settings: dict[str, Any]) -> bool:
    """Without a `retry`, each of these settings stands for one retry without a sleep."""
    return settings.get("retry") is None and bool(
        settings.get("retry_on_timeout") or settings.get("retry_on_error")
    )


def _cluster_retries(client: Any) -> int:
    count = getattr(getattr(client, "retry", None), "_retries", 0)
    return max(int(count), int(getattr(client, "cluster_error_retry_attempts", 1)) - 1)


def _retries_connection_errors(retry: Any, settings: dict[str, Any]) -> bool:
    errors = (*getattr(retry, "_supported_errors", ()), *(settings.get("retry_on_error") or ()))
    # A program may name any class, and only those of timeouts surely miss a refused connection.
    return any("timeout" not in getattr(error, "__name__", "").lower() for error in errors)


def _longest_backoff(retry: Any, count: int) -> float:
    """The sum of the client's sleeps. Jitter counts in full, so that no call fails which the client
    might have saved."""
    backoff = getattr(retry, "_backoff", None)
    if backoff is None:
        return 0.0
    if count < 0:
        return _core.LONGEST_RETRIES
    failures = range(1, 1 + min(count, _MOST_RETRIES))
    if hasattr(backoff, "_cap") and hasattr(backoff, "_base"):
        # `DecorrelatedJitterBackoff` can triple its sleep.
        factor = 3.0 if hasattr(backoff, "_previous_backoff") else 2.0
        sleeps = [min(backoff._cap, backoff._base * factor**failure) for failure in failures]
    else:
        sleeps = [backoff.compute(failure) for failure in failures]
    rest = (count - len(sleeps)) * sleeps[-1] if sleeps else 0.0
    return float(min(max(sum(sleeps) + rest, 0.0), _core.LONGEST_RETRIES))
