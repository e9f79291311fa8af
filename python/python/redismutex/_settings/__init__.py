"""The settings of a mutex: types, defaults and validation."""

from .attributes import SETTINGS, Settings, check_settings, is_checked_once
from .cache import remember
from .connection import NO_FAILOVER, failover, obeyed_through_client, refuse_through_client
from .defaults import (
    DEFAULT_BLOCK_TIME,
    DEFAULT_DELAY,
    DEFAULT_EXPIRY,
    MUTEX_DEFAULT,
    MutexDefault,
    UnsetFloat,
    UnsetInt,
)
from .keywords import FlightOptions, LockOptions, NamedLockOptions, RunOptions, lists, refuse_unlisted, takes
from .options import Options
from .values import (
    WHOLE_LOCK,
    OnBusy,
    OnLost,
    OnUnavailable,
    Seconds,
    TransportChoice,
    WorkOnUnavailable,
    choice,
    count,
    mutex_on_unavailable,
    seconds,
    switch,
    waiting,
)

__all__ = [
    "DEFAULT_BLOCK_TIME",
    "DEFAULT_DELAY",
    "DEFAULT_EXPIRY",
    "MUTEX_DEFAULT",
    "NO_FAILOVER",
    "SETTINGS",
    "WHOLE_LOCK",
    "FlightOptions",
    "LockOptions",
    "MutexDefault",
    "NamedLockOptions",
    "OnBusy",
    "OnLost",
    "OnUnavailable",
    "Options",
    "RunOptions",
    "Seconds",
    "Settings",
    "TransportChoice",
    "UnsetFloat",
    "UnsetInt",
    "WorkOnUnavailable",
    "check_settings",
    "choice",
    "count",
    "failover",
    "is_checked_once",
    "lists",
    "mutex_on_unavailable",
    "obeyed_through_client",
    "refuse_through_client",
    "refuse_unlisted",
    "remember",
    "seconds",
    "switch",
    "takes",
    "waiting",
]
