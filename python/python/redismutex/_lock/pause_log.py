"""Explains why `acquire` has returned `False` for a free lock, once for each failover pause."""

from __future__ import annotations

from .. import _log
from .._keys import quoted
from .._runtime.threads import ProcessLocal
from ..errors import MutexPausedError
from .protocols import AnyLock
from .state import inner_mutex, key_of

# Two replies name the end of one pause with less than this difference, in seconds.
_SAME_END = 1.5
# The ends of the pauses that were logged, by server and by whether the lock was a switched one.
_logged: ProcessLocal[dict[tuple[object, bool], list[float]]] = ProcessLocal(dict)


def report(lock: AnyLock, pause: MutexPausedError) -> None:
    now = _log.now()
    end = now + pause.retry_after
    is_switched = hasattr(type(lock), "_redismutex_origin")
    server, _ = inner_mutex(lock).lock_id(key_of(lock))
    ends = _logged().setdefault((server, is_switched), [])
    if any(abs(end - known) < _SAME_END for known in ends):
        return
    ends[:] = [*(known for known in ends if known > now), end]
    _log.logger.warning(
        "acquire returned False for lock %s although it may be free: new locks are paused for %s, in case Redis "
        "lost locks that are still in use; hint: retry after the pause. Only if two holders at once are harmless, "
        "%s (logged once for each pause)",
        quoted(pause.key or ""),
        _log.rounded(pause.retry_after),
        _remedy(lock, is_switched),
    )


def _remedy(lock: AnyLock, is_switched: bool) -> str:
    is_acknowledged = bool(inner_mutex(lock).options.failover["acknowledged_by"])
    if is_switched:
        for_all = "" if is_acknowledged else ', or after_failover="grant_at_once" for the locks of every package'
        return f'pass patterns={{PATTERN: "no_pause"}} to patch_redis_py, with a pattern of its name{for_all}'
    instead = " instead of acknowledged_by" if is_acknowledged else ""
    kind = "redismutex.aio.Lock" if inner_mutex(lock).is_async else "redismutex.Lock"
    return (
        f'pass after_failover="grant_at_once" to {kind}{instead}. In conn.lock(), write '
        f'lock_class=functools.partial({kind}, after_failover="grant_at_once")'
    )
