"""The failover settings in a pickle, which may pass between releases in both directions."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, cast

from .._types import FailoverSettings
from .connection import NO_FAILOVER, failover

# Pickles keep the released names.
_PICKLED_AS = {"skips_restart_pause": "grants_at_once", "skips_failover_pause": "skips_pause"}


class _AlwaysPausing(dict[str, object]):
    """Settings with `always_pause`. A release before 2.7 would skip that field, and take locks
    without the protection. So the pickle calls `failover`, which refuses the value there."""

    def __reduce__(self) -> tuple[Any, ...]:
        return failover, (None, "always_pause"), None, None, iter(self.items())


def to_pickled(settings: FailoverSettings) -> dict[str, object]:
    stored = {_PICKLED_AS.get(name, name): value for name, value in settings.items()}
    if settings["always_pauses"]:
        return _AlwaysPausing(stored)
    del stored["always_pauses"]
    return stored


def from_pickled(stored: Mapping[str, object]) -> FailoverSettings:
    """The pickle of an earlier release lacks the newer settings."""
    return cast(FailoverSettings, {name: stored.get(_PICKLED_AS.get(name, name)) for name in NO_FAILOVER})
