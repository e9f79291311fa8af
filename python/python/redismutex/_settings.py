"""The settings of a mutex: types, defaults and validation.

Pickled mutexes refer to `UnsetInt` and `UnsetFloat` by this module's name.
"""

from __future__ import annotations

import math
import os
import socket
import sys
from datetime import timedelta
from enum import Enum
from functools import lru_cache
from pathlib import PurePath
from typing import Any, Literal, Optional, SupportsFloat, Union

from . import _core
from ._types import FailoverSettings, NativeSettings, ShareOptions
from ._warn import warn_caller
from .errors import MutexConfigError

Seconds = Union[SupportsFloat, timedelta]
#: The action at the end of a `with` block whose lock was lost.
OnLost = Literal["raise", "log"]
#: The action of a decorated function or task whose lock is busy.
OnBusy = Literal["raise", "skip", "retry"]
#: Whether a restarted server waits for earlier leases to end before granting locks.
AfterFailover = Literal["pause", "settle", "grant_at_once"]
AfterRestart = AfterFailover
TransportChoice = Literal["auto", "native", "client"]


class UnsetInt(int):
    """An `int` default that the user did not set, so checks for conflicting settings skip it."""


class UnsetFloat(float):
    """The `float` counterpart of `UnsetInt`."""


DEFAULT_BLOCK_TIME = UnsetInt(_core.DEFAULT_BLOCK_TIME)
DEFAULT_DELAY = UnsetFloat(_core.DEFAULT_DELAY)
DEFAULT_EXPIRY = UnsetInt(_core.DEFAULT_EXPIRY)


class MutexDefault(Enum):
    """Marks an option that a call did not pass, so the setting of the mutex applies."""

    MUTEX_DEFAULT = "that of the mutex"

    def __repr__(self) -> str:
        return f"<{self.value}>"


MUTEX_DEFAULT = MutexDefault.MUTEX_DEFAULT


def seconds(name: str, value: Any) -> float:
    """Converts `value` to seconds, or raises an error that names the setting."""
    if isinstance(value, timedelta):
        value = value.total_seconds()
    # `__float__` also admits `Decimal` and numpy numbers.
    if isinstance(value, (bool, complex)) or not hasattr(value, "__float__"):
        raise TypeError(f"{name} is a number of seconds or a timedelta, not {value!r}")
    try:
        number = float(value)
    except OverflowError:
        number = math.inf
    if not math.isfinite(number) or not 0 <= number <= _core.LONGEST:
        raise MutexConfigError(f"{name} ({value!r}) is not between 0 and {_core.LONGEST:.0f} seconds")
    return number


def waiting(value: Any) -> float:
    """Converts a `block_time` to seconds; `None` means no limit."""
    return _core.LONGEST if value is None else seconds("block_time", value)


def _expiry(name: str, value: Any) -> float:
    number = seconds(name, value)
    if number < _core.SHORTEST_EXPIRY:
        raise MutexConfigError(f"{name} ({value!r}) is shorter than {_core.SHORTEST_EXPIRY} seconds")
    return number


def count(name: str, value: Any) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value < 2**32:
        raise MutexConfigError(f"{name} must be a non-negative integer, not {value!r}")
    return value


_SWITCH_WORDS = {
    **dict.fromkeys(("true", "yes", "on", "1"), True),
    **dict.fromkeys(("false", "no", "off", "0", ""), False),
}
# Released programs may pass any object for these switches.
_LENIENT_SWITCHES = ("blocking", "renew", "raw_keys")


def switch(name: str, value: Any, advice: str = "") -> bool:
    """Converts an on/off setting. Text, as from the environment, counts as what it says."""
    if value in (True, False):
        return bool(value)
    text = value.decode(errors="replace") if isinstance(value, bytes) else value
    meant = _SWITCH_WORDS.get(text.strip().lower()) if isinstance(text, str) else None
    problem = f"{name} is True or False, not {value!r}"
    if meant is None:
        if name not in _LENIENT_SWITCHES:
            raise MutexConfigError(problem + advice)
        meant = bool(value)
    warn_caller(f"{problem}: it is taken as {meant}")
    return meant


#: A plain mutex, which is also the write lock of a read-write lock.
WHOLE_LOCK = ShareOptions()


def share_options(limit: Any, permits: Any, shared: Any) -> ShareOptions:
    """Validates the settings of a semaphore or a read lock."""
    for name, value in (("limit", 1 if limit is None else limit), ("permits", permits)):
        if not isinstance(value, int) or isinstance(value, bool) or not 1 <= value < 2**32:
            raise MutexConfigError(f"{name} must be an integer from 1 to {2**32 - 1}, not {value!r}")
    options = ShareOptions(limit, permits, switch("shared", shared, ": to cap the holders, set limit"))
    _core.check_share(options)
    return options


def _text(name: str, value: Any) -> str:
    if not isinstance(value, str):
        raise TypeError(f"{name} is a str, not {value!r}")
    return value


class Settings:
    """The settings as validated attributes. An assignment takes effect at the next acquisition."""

    _failover: FailoverSettings
    # These settings are no public attributes, so that a subclass's own `limit` or `shared` cannot
    # turn its mutex into a semaphore. The default is for mutexes that an earlier release pickled.
    _share: ShareOptions = WHOLE_LOCK
    _reentrant: bool = False
    _wait_for_release: bool = True

    def __init__(self, **settings: Any) -> None:
        for name, value in settings.items():
            setattr(self, name, value)
        if self.blocking and waiting(settings["block_time"]) > 0:
            # `renew` as passed, because `renew="false"` with a long `block_time` must keep running.
            self._check(renews=bool(settings["renew"]))

    def _check(self, renews: bool) -> None:
        block_time = waiting(self.block_time)
        if not isinstance(self.delay, UnsetFloat) and seconds("delay", self.delay) > block_time:
            raise MutexConfigError(
                f"delay ({self.delay}) should be less than block_time ({self.block_time}): "
                "poll more often or wait longer"
            )
        asked_for = self.block_time is not None and not isinstance(self.block_time, UnsetInt)
        if asked_for and not renews and seconds("expiry", self._expiry) < block_time:
            raise MutexConfigError(
                f"expiry ({self._expiry}) should be greater than block_time ({self.block_time}): raise it, "
                "turn renew on, or set the wait for one call: acquire(key, block_time=...)"
            )

    def _changed(self) -> None:
        """Drops the cached transport, so that the next call uses the new settings."""
        self._ready: Any = None

    @property
    def blocking(self) -> bool:
        """Whether to wait for a lock that is busy."""
        return self._blocking

    @blocking.setter
    def blocking(self, blocking: bool) -> None:
        self._blocking = switch("blocking", blocking)

    @property
    def block_time(self) -> Optional[Seconds]:
        """Longest time to wait for a busy lock, in seconds; 0 tries once, `None` waits forever."""
        return self._block_time

    @block_time.setter
    def block_time(self, block_time: Optional[Seconds]) -> None:
        waiting(block_time)
        self._block_time = block_time
        self._changed()

    @property
    def delay(self) -> Seconds:
        """Poll interval in seconds, if the server cannot push messages."""
        return self._delay

    @delay.setter
    def delay(self, delay: Seconds) -> None:
        seconds("delay", delay)
        self._delay = delay
        self._changed()

    @property
    def expiry(self) -> Seconds:
        """The length of the lease, in seconds. The default is capped at `longest_lease`."""
        if isinstance(self._expiry, UnsetInt) and (longest := self._longest_lease()) is not None:
            return min(self._expiry, longest)
        return self._expiry

    @expiry.setter
    def expiry(self, expiry: Seconds) -> None:
        _expiry("expiry", expiry)
        self._expiry = expiry
        self._changed()

    @property
    def renew(self) -> bool:
        """Whether the lease is renewed until the lock is released."""
        return self._renew

    @renew.setter
    def renew(self, renew: bool) -> None:
        self._renew = switch("renew", renew)
        self._changed()

    @property
    def max_hold(self) -> Optional[Seconds]:
        """Longest time to keep renewing a lock, in seconds; `None`: no limit."""
        return self._max_hold

    @max_hold.setter
    def max_hold(self, max_hold: Optional[Seconds]) -> None:
        if max_hold is not None:
            _expiry("max_hold", max_hold)
        self._max_hold = max_hold
        self._changed()

    @property
    def prefix(self) -> str:
        """Prepended to each key."""
        return self._prefix

    @prefix.setter
    def prefix(self, prefix: str) -> None:
        self._prefix = _text("prefix", prefix)

    @property
    def on_lost(self) -> OnLost:
        """The action at the end of a `with` block whose lock was lost: `"raise"` a `LockLost`, or
        `"log"` the loss."""
        return self._on_lost

    @on_lost.setter
    def on_lost(self, on_lost: OnLost) -> None:
        if on_lost not in ("raise", "log"):
            raise MutexConfigError(f"on_lost is 'raise' or 'log', not {on_lost!r}")
        self._on_lost = on_lost

    @property
    def label(self) -> str:
        """Shown when the lock is inspected. If empty: host, process id and program."""
        return self._label

    @label.setter
    def label(self, label: str) -> None:
        self._label = _text("label", label)
        self._changed()

    def _call_share(
        self,
        limit: Union[int, MutexDefault, None],
        permits: Union[int, MutexDefault],
        shared: Union[bool, MutexDefault],
    ) -> ShareOptions:
        """The share of one call. If the call names `limit` or `shared`, it replaces both."""
        if limit is MUTEX_DEFAULT and shared is MUTEX_DEFAULT:
            if permits is MUTEX_DEFAULT:
                return self._share
            limit, shared = self._share.limit, self._share.shared
        limit = None if limit is MUTEX_DEFAULT else limit
        if permits is MUTEX_DEFAULT:
            permits = 1 if limit is None else self._share.permits
        return share_options(limit, permits, False if shared is MUTEX_DEFAULT else shared)

    def _native_settings(
        self,
        block_time: Union[Seconds, MutexDefault, None] = MUTEX_DEFAULT,
        expiry: Union[Seconds, MutexDefault] = MUTEX_DEFAULT,
        share: Optional[ShareOptions] = None,
    ) -> NativeSettings:
        """The settings for `_core`, in seconds, with optional overrides for one call."""
        longest = waiting(self._block_time if isinstance(block_time, MutexDefault) else block_time)
        delay = max(seconds("delay", self._delay), _core.SHORTEST_DELAY)
        lasts = self._expiry if isinstance(expiry, MutexDefault) else expiry
        return {
            "block_time": longest,
            # Cap `delay` at `block_time`, because the last attempt is made at `block_time` anyway.
            "delay": min(delay, longest) if longest >= _core.SHORTEST_DELAY else delay,
            "expiry": None if isinstance(lasts, UnsetInt) else _expiry("expiry", lasts),
            "renew": self._renew,
            "max_hold": self._longest_hold(),
            "label": self._label or _default_label(os.getpid()),
            "share": self._share if share is None else share,
            "wait_for_release": self._wait_for_release,
        }

    def _longest_lease(self) -> Optional[float]:
        return self._failover["longest_lease"]

    def _longest_hold(self) -> Optional[float]:
        return None if self._max_hold is None else seconds("max_hold", self._max_hold)


#: The value when no failover setting is given, so the URL or the core's defaults apply.
NO_FAILOVER: FailoverSettings = {
    "longest_lease": None,
    "grants_at_once": None,
    "acknowledged_by": None,
    "skips_pause": None,
}


def failover(
    longest_lease: Optional[Seconds] = None,
    after_restart: Optional[AfterRestart] = None,
    acknowledged_by: Optional[int] = None,
    after_failover: Optional[AfterFailover] = None,
) -> FailoverSettings:
    longest = None if longest_lease is None else _expiry("longest_lease", longest_lease)
    for name, policy in (("after_restart", after_restart), ("after_failover", after_failover)):
        if policy not in (None, "pause", "settle", "grant_at_once"):
            raise MutexConfigError(f"{name} is 'pause' or 'grant_at_once', not {policy!r}")
    if acknowledged_by is not None:
        count("acknowledged_by", acknowledged_by)
    at_once = None if after_restart is None else after_restart == "grant_at_once"
    skips_pause = None if after_failover is None else after_failover == "grant_at_once"
    return {
        "longest_lease": longest,
        "grants_at_once": at_once,
        "acknowledged_by": acknowledged_by,
        "skips_pause": skips_pause,
    }


def refuse_through_client(settings: FailoverSettings, reason: str) -> None:
    """Raises `MutexConfigError` if a failover setting is given: the client transport has none."""
    if settings != NO_FAILOVER:
        raise MutexConfigError(
            "longest_lease, after_failover, after_restart and acknowledged_by need the native transport, but locks "
            f"go through the client: {reason}"
        )


_LONGEST_NAME = 60


@lru_cache(maxsize=1)
def _default_label(process: int) -> str:
    """Host, process id and program: `web-3:4121 celery`. The program's arguments are left out,
    because they may hold secrets."""
    text = f"{socket.gethostname()}:{process} {_program()}".rstrip()
    # A file name need not be valid UTF-8.
    return text.encode("utf-8", "replace").decode()


def _program() -> str:
    """The script's name, such as `manage.py`, or `jobs` for `python -m jobs`. Empty in a REPL."""
    path = PurePath((getattr(sys, "argv", None) or [""])[0])
    name = path.parent.name if path.name == "__main__.py" else path.name
    return "" if name == "-c" else name[:_LONGEST_NAME]
