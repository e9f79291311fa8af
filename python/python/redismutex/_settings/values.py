"""Validates and converts the value of one setting."""

from __future__ import annotations

import math
from datetime import timedelta
from typing import Any, Literal, Optional, SupportsFloat, Union, get_args

from .. import _core
from .._types import ShareOptions
from .._warn import warn_caller
from ..errors import MutexConfigError

Seconds = Union[SupportsFloat, timedelta]
#: The action at the end of a `with` block whose lock was lost.
OnLost = Literal["raise", "log"]
#: The action of `get_or_compute` if the server is down, full or paused.
OnUnavailable = Literal["raise", "compute"]
#: The same argument of `with_redismutex`.
WorkOnUnavailable = Literal["raise", "run"]
#: The action of a decorated function or task whose lock is busy.
OnBusy = Literal["raise", "skip", "retry", "requeue"]
#: Whether a mutex waits for the end of a failover pause.
AfterFailover = Literal["pause", "grant_at_once"]
#: Whether a restarted server waits for earlier leases to end before granting locks.
AfterRestart = Literal["pause", "always_pause", "local", "grant_at_once"]
TransportChoice = Literal["auto", "native", "client"]


def seconds(name: str, value: Any, is_lease: bool = False) -> float:
    """Converts `value` to seconds, or raises an error that names the setting."""
    if type(value) is float or (type(value) is int and 0 <= value <= _core.LONGEST):
        _core.check_seconds(name, value, is_lease)
        return float(value)
    if isinstance(value, timedelta):
        value = value.total_seconds()
    # `__float__` also admits `Decimal` and numpy numbers.
    if isinstance(value, (bool, complex)) or not hasattr(value, "__float__"):
        raise TypeError(f"{name} is a number of seconds or a timedelta, not {value!r}")
    try:
        number = float(value)
    except OverflowError:
        number = math.inf
    _core.check_seconds(name, number, is_lease)
    return number


def waiting(value: Any) -> float:
    """Converts a `block_time` to seconds; `None` means no limit."""
    return _core.LONGEST if value is None else seconds("block_time", value)


def optional_lease(name: str, value: Any) -> Optional[float]:
    """Converts the length of a lease to seconds, unless it is `None`."""
    return None if value is None else seconds(name, value, is_lease=True)


_GREATEST_COUNT = 2**32 - 1


def count(name: str, value: Any) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or value < 0:
        raise MutexConfigError(f"{name} must be a non-negative integer, not {value!r}")
    if value > _GREATEST_COUNT:
        raise MutexConfigError(f"{name} must be at most {_GREATEST_COUNT}")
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


def optional_switch(name: str, value: Any) -> Optional[bool]:
    return None if value is None else switch(name, value)


#: A mutex without shares, which is also the write lock of a read-write lock.
WHOLE_LOCK = ShareOptions()


def share_options(limit: Any, permits: Any, shared: Any) -> ShareOptions:
    """Validates the settings of a semaphore or a read lock."""
    options = ShareOptions(
        None if limit is None else count("limit", limit),
        count("permits", permits),
        switch("shared", shared, ": to cap the holders, set limit"),
    )
    _core.check_share(options, is_quorum=False)
    return options


def string(name: str, value: Any) -> str:
    if not isinstance(value, str):
        raise TypeError(f"{name} is a str, not {value!r}")
    return value


def mutex_on_unavailable(value: Any) -> OnUnavailable:
    """Checks `on_unavailable` for a mutex or a single flight."""
    if value == "run":
        raise MutexConfigError(
            "on_unavailable='run' is only for with_redismutex and with_cache_lock, because a guard, a leader "
            "and a run of once always need their lock. For a single flight, write 'compute'"
        )
    checked: OnUnavailable = choice(OnUnavailable, "on_unavailable", value)
    return checked


def choice(choices: Any, name: str, value: Any) -> Any:
    """Checks that `value` is one of the `Literal` type `choices`."""
    if value not in get_args(choices):
        raise MutexConfigError(f"{name} is {' or '.join(map(repr, get_args(choices)))}, not {value!r}")
    return value
