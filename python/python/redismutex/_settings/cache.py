"""Bounds the caches whose keys are a program's arguments."""

from __future__ import annotations

from contextlib import suppress
from typing import TypeVar

T = TypeVar("T")


def remember(cache: dict[object, T], key: object, value: T, most: int = 256) -> None:
    """Keeps `cache` small, since a program may pass another `label` each time."""
    if len(cache) >= most:
        cache.clear()
    # An argument need not be hashable.
    with suppress(TypeError):
        cache[key] = value
