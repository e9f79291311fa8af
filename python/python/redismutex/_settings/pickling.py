"""The failover settings in a pickle."""

from __future__ import annotations

from collections.abc import Mapping
from typing import cast

from .._types import FailoverSettings
from .connection import NO_FAILOVER

# Pickles keep the released names.
_PICKLED_AS = {"skips_restart_pause": "grants_at_once", "skips_failover_pause": "skips_pause"}


def to_pickled(settings: FailoverSettings) -> dict[str, object]:
    return {_PICKLED_AS.get(name, name): value for name, value in settings.items()}


def from_pickled(stored: Mapping[str, object]) -> FailoverSettings:
    """The pickle of an earlier release lacks the newer settings."""
    return cast(FailoverSettings, {name: stored.get(_PICKLED_AS.get(name, name)) for name in NO_FAILOVER})
