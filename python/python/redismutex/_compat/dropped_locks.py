"""Counts the expired locks that a `HeldLockStack` no longer keeps."""

from __future__ import annotations

import weakref
from bisect import bisect_right
from collections import Counter

#: The position beneath all locks of a stack.
BOTTOM = 0


class DroppedLocks:
    """How many dropped locks lie above each kept lock of each thread or task. Without the count,
    the `release_lock()` that is meant for a dropped lock would release the live one beneath it."""

    __slots__ = ("_counts",)

    def __init__(self) -> None:
        # The flows are weak, because a thread of a pool has another for each call.
        self._counts: dict[weakref.ref[object], Counter[int]] = {}

    def __bool__(self) -> bool:
        return bool(self._counts)

    def add(self, flow: object, position: int, kept: list[int]) -> None:
        """Counts the lock at `position`. `kept` are the positions of the other locks of `flow`, in
        ascending order. The counts between two of those become one."""
        merged: Counter[int] = Counter()
        reference = weakref.ref(flow)
        for place, count in [*self._counts.get(reference, {}).items(), (position, 1)]:
            beneath = bisect_right(kept, place)
            merged[kept[beneath - 1] if beneath else BOTTOM] += count
        self._counts = {other: counts for other, counts in self._counts.items() if other() is not None}
        self._counts[reference] = merged

    def covers(self, flow: object, position: int) -> bool:
        """Whether `flow` has acquired a dropped lock after its lock at `position`."""
        counts = self._counts.get(weakref.ref(flow)) if self._counts and flow is not None else None
        return counts is not None and any(floor >= position for floor in counts)

    def pop(self, flow: object) -> None:
        """Takes away the last dropped lock of `flow`, which must have one."""
        reference = weakref.ref(flow)
        counts = self._counts[reference]
        counts -= Counter([max(counts)])
        if not counts:
            del self._counts[reference]
