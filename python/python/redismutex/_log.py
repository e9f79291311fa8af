"""The log lines of `redismutex`: acquired, waited long, renewal failing, lost; and the clock that
they go by.

Knows what an operator wants to be told. Must not write an owner token: it can release the lock.
"""

from __future__ import annotations

import logging
import weakref
from typing import Any, Optional, Protocol

from . import _core
from ._keys import Key

logger = logging.getLogger("redismutex")

# A wait of this length is told at level INFO.
LONG_WAIT_SECONDS = 1.0


def now() -> float:
    """Seconds by the clock of the leases. `time.monotonic` may be frozen or patched by a test."""
    return _core.now() / 1e9


class Renewed(Protocol):
    """A grant of either kind."""

    def renewal_fault(self) -> Optional[str]: ...
    def is_lost(self) -> bool: ...


class Told(Protocol):
    """A guard of either kind."""

    key: Key
    _done: bool
    # Whether its loss was told.
    _told: bool
    # What is known of its renewal.
    _lease: Any

    @property
    def _grant(self) -> Renewed: ...

    @property
    def fence(self) -> Optional[int]: ...
    def remaining(self) -> float: ...


_logged: weakref.WeakKeyDictionary[Any, set[str]] = weakref.WeakKeyDictionary()


def once(owner: object, message: str, level: int = logging.WARNING, topic: str = "") -> None:
    """Logs a fallback once for each connection pool or client: a mutex may be made for each call.
    Messages with the same `topic` count as one."""
    topic = topic or message
    try:
        logged = _logged.setdefault(owner, set())
    except TypeError:
        # A wrapper that cannot be hashed or weakly referenced.
        logged = _logged.setdefault(type(owner), set())
    if topic not in logged:
        logged.add(topic)
        logger.log(level, "%s", message)


def acquired(guard: Told, since: float) -> None:
    """`since`: by `now`, when it was asked for."""
    waited = now() - since
    if waited >= LONG_WAIT_SECONDS:
        logger.info("acquired %r after waiting for %.1f s (fence %s)", guard.key, waited, guard.fence)
    elif logger.isEnabledFor(logging.DEBUG):
        logger.debug("acquired %r in %.1f ms (fence %s)", guard.key, waited * 1000, guard.fence)


def renewing(guard: Told, fails: bool, left: float) -> None:
    if fails:
        why = guard._grant.renewal_fault() or "no answer"
        logger.warning("renewing %r fails (%s): it is lost in %.1f s unless that passes", guard.key, why, left)
    else:
        logger.info("renewing %r works again", guard.key)


def lost(guard: Told) -> None:
    """Tells it once for each guard."""
    if not guard._told:
        guard._told = True
        logger.warning("lost %r: it is no longer ours, and work under it is not protected", guard.key)
