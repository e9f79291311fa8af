"""Finds some locks of a `HeldLockStack` without walking the others."""

from __future__ import annotations

import weakref
from collections.abc import Container, Hashable, Iterator
from typing import Generic, Optional, TypeVar

H = TypeVar("H")


class HoldIndex(Generic[H]):
    """Weak references to the holds of each group, oldest first. Only the stack's own thread uses
    it. A hold may end in any thread, so its entry stays until a search meets it."""

    __slots__ = ("_groups", "_live")

    def __init__(self, live: Container[weakref.ref[H]]) -> None:
        self._live = live
        self._groups: dict[Hashable, list[weakref.ref[H]]] = {}

    def add(self, group: Hashable, reference: weakref.ref[H]) -> None:
        self._groups.setdefault(group, []).append(reference)

    def only(self, kept: Container[weakref.ref[H]]) -> HoldIndex[H]:
        """A new index with the entries that are in `kept`."""
        index = HoldIndex(self._live)
        for group, entries in self._groups.copy().items():
            if left := list(filter(kept.__contains__, entries)):
                index._groups[group] = left
        return index

    def newest_first(self, group: Hashable) -> Iterator[H]:
        entries = self._groups.get(group, [])
        position = len(entries)
        # A signal handler that takes a lock may shorten the list meanwhile.
        while (position := min(position, len(entries)) - 1) >= 0:
            if (hold := self._hold_at(entries, position)) is not None:
                yield hold

    def oldest_first(self, group: Hashable) -> Iterator[H]:
        entries = self._groups.get(group, [])
        position = 0
        while position < len(entries):
            if (hold := self._hold_at(entries, position)) is not None:
                yield hold
                position += 1

    def _hold_at(self, entries: list[weakref.ref[H]], position: int) -> Optional[H]:
        """Removes the entry if its hold has ended."""
        for reference in entries[position : position + 1]:
            hold = reference()
            if hold is not None and reference in self._live:
                return hold
            if entries[position : position + 1] == [reference]:
                del entries[position]
        return None
