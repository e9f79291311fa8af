"""Says once for each failover pause that a lock which `acquire` has not got may be free. A handler
of `LockError` takes the pause for a busy lock, and so does a caller that gets `False`."""

from __future__ import annotations

import os

from .. import _log
from .._keys import quoted
from ..errors import MutexPausedError
from .protocols import AnyLock
from .state import inner_mutex, key_of

# Two replies name the same end with less than this difference, in seconds. Keys that open at
# another time get a line of their own, because the line says how long the lock waits.
_SAME_END = 1.5


def report(lock: AnyLock, pause: MutexPausedError) -> None:
    now = _log.now()
    end = now + pause.retry_after
    server, _ = inner_mutex(lock).lock_id(key_of(lock))
    ends = _log.state.pause_ends.setdefault((os.getpid(), server), [])
    if any(abs(end - known) < _SAME_END for known in ends):
        return
    ends[:] = [*(known for known in ends if known > now), end]
    _log.logger.warning(
        "%s lock %s although it may be free: new locks are paused for %s, in case Redis lost locks that are "
        "still in use; hint: retry after the pause, or see `redismutex pause` (logged once for each pause)",
        "could not acquire" if lock._redismutex_on_pause == "raise" else "acquire returned False for",
        quoted(pause.key or ""),
        _log.rounded(pause.retry_after),
    )
