"""Lets a caller leave the wait at a server that has just started, if it has a better place to wait.

That wait counts against no `block_time`, so only a `CheckStop` can end it.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Optional, Union

from .. import _core
from .._calls import ACQUISITIONS, AcquireAll, CheckStop
from .._keys import Name, quoted
from .._log import now
from .._types import NativeSettings
from ..errors import MutexPausedError

# The core reads the uptime again after 3 s, at its next look, and stops waiting if it has not
# grown. A caller that left sooner, and came back in a new process, would never get its lock there.
_UPTIME_CHECK_SECONDS = 4.0
# The core does not tell the rest of the wait.
_RETRY_SECONDS = 3.0

_Connection = Union[_core.Mutex, _core.AsyncMutex]


class YoungServerError(MutexPausedError):
    """An acquisition has left the wait at a young server."""

    # The lock may be held, because another thread of the connection can be the one that waits.
    _allows_running = False


class _Limit:
    def __init__(self, latest: float) -> None:
        self._latest = latest
        self._waits_since: Optional[float] = None

    def check(self, mutex: _Connection, key: Name) -> None:
        if not mutex.has_young_wait():
            self._waits_since = None
            return
        if self._waits_since is None:
            self._waits_since = now()
        if now() >= min(self._waits_since + _UPTIME_CHECK_SECONDS, self._latest):
            message = f"could not acquire lock {quoted(key)}: the server has just started, and grants no lock yet"
            raise YoungServerError(message, key, _RETRY_SECONDS)


young_wait_limit: ContextVar[Optional[_Limit]] = ContextVar("redismutex_young_wait_limit", default=None)


@contextmanager
def leaving_young_server(within: float) -> Iterator[None]:
    """In the block, a blocking acquisition at a young server raises `YoungServerError` once the
    uptime has been read again, or `within` seconds from now if that is sooner."""
    token = young_wait_limit.set(_Limit(now() + within))
    try:
        yield
    finally:
        young_wait_limit.reset(token)


def check_stop_of(mutex: _Connection, call: Any) -> CheckStop:
    """The `CheckStop` of `call` on `mutex`: the call's own, and that of `leaving_young_server`."""
    own: CheckStop = getattr(call, "check_stop", None)
    limit = young_wait_limit.get()
    if limit is None or not isinstance(call, ACQUISITIONS):
        return own
    key = call.keys[0] if isinstance(call, AcquireAll) else call.key

    def check_stop() -> None:
        limit.check(mutex, key)
        if own is not None:
            own()

    return check_stop


def send(transport: Any, call: Any, settings: NativeSettings) -> Any:
    """`transport.call`, for a transport that may be a bare connection, which knows of no limit."""
    if young_wait_limit.get() is not None and isinstance(transport, _core.Mutex):
        return transport.call(call, settings, check_stop_of(transport, call))
    return transport.call(call, settings)
