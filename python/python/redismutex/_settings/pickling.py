"""The failover settings in a pickle."""

from __future__ import annotations

from collections.abc import Mapping
from typing import cast

from .._types import FailoverSettings
from .connection import NO_FAILOVER

# Pickles keep the released name.
_PICKLED_AS = {"skips_failover_pause": "skips_pause"}


def to_pickled(settings: FailoverSettings) -> dict[str, object]:
    return {_PICKLED_AS.get(name, name): value for name, value in settings.items()}


def from_pickled(stored: Mapping[str, object]) -> FailoverSettings:
    settings = {name: stored.get(_PICKLED_AS.get(name, name)) for name in NO_FAILOVER}
    if "after_restart" in stored:
        return cast(FailoverSettings, settings)
    # Version 2.11 has stored `after_restart` as two flags.
    if stored.get("always_pauses"):
        settings["after_restart"] = "always_pause"
    elif (grants_at_once := stored.get("grants_at_once")) is not None:
        settings["after_restart"] = "grant_at_once" if grants_at_once else "pause"
    return cast(FailoverSettings, settings)
