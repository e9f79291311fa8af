"""Makes the release of a `Lock` wait for the transactions that have written under it."""

from __future__ import annotations

from typing import Optional

from .. import _log
from .._holding.commits.watch import Watch
from .._holding.kept_guards import kept_guards
from .._settings import WHOLE_LOCK
from . import hooks
from .hold import Hold
from .protocols import AnyLock, Token
from .state import key_of, last_hold


def watch_transactions(lock: AnyLock, asked_at: float) -> None:
    """Follows an acquisition that began at `asked_at`. The hold has the watch, because the lock may
    outlive its guard."""
    mutex = lock._redismutex_mutex._mutex_inner
    # Rates and shares protect no rows.
    if mutex.options.share == WHOLE_LOCK and not mutex.options.min_hold:
        last_hold(lock).watch = Watch(mutex, asked_at)


def defer_release(lock: AnyLock, hold: Hold, token: Optional[Token]) -> None:
    """Precedes the release of `token`, and makes it keep the key if a transaction needs that."""
    watch, hold.watch = hold.watch, None
    if watch is None or watch.has_seen_nothing():
        return
    key = key_of(lock)
    writers = watch.end(key, hold.token.decode())
    if not writers:
        return
    # A token of the program's may not be unique, and its script releases in its own way.
    if not hold.token or hold.token != token or hooks.replaced_script(lock, "release"):
        watch.cannot_defer(writers, key)
        return
    renewed, _ = kept_guards.get(token, (None, None))
    grant = hold.guard if renewed is None else renewed._guard_inner.grant
    if grant is not None and not grant.is_valid():
        grant = None
    now = _log.now()
    remaining = hold.lease_end - now if grant is None else grant.remaining()
    kept = watch.defer(writers, key, hold.token.decode(), hold.fence, remaining)
    # The first is for a release by token, and the second for one by the guard.
    hold.kept_until = now + kept
    if grant is not None:
        grant.keep_for(kept)
