"""The exceptions that `patch_redis_py` makes by the name of a lock."""

from __future__ import annotations

import fnmatch
import re
from collections.abc import Iterable, Mapping
from typing import Literal, Optional

from .._keys import Key, as_bytes
from .._settings import choice

#: What a pattern does to the locks that it matches.
Treatment = Literal["plain", "no_pause"]

_BUILT_IN: dict[str, Optional[Treatment]] = {
    # kombu only tries its lock, and the lease of 300 s would lengthen the pause for all others.
    "*unacked_mutex": "plain",
    # celery-once would take a pause for a duplicate, and its `DEL` leaves the grant record behind.
    "qo_*": "plain",
    # dogpile.cache's locks only save work.
    "_lock*": "no_pause",
}


class Patterns:
    """The items of `patterns` as one expression, because each new lock is matched against them."""

    def __init__(self, items: Iterable[tuple[Key, Optional[Treatment]]]) -> None:
        self._treatments: dict[Optional[str], Optional[Treatment]] = {}
        alternatives = []
        for number, (pattern, treatment) in enumerate(items):
            group = f"pattern{number}"
            self._treatments[group] = treatment
            # `fnmatch.translate` takes only text, and Latin-1 gives it one character for each byte.
            alternatives.append(f"(?P<{group}>{fnmatch.translate(as_bytes(pattern).decode('latin-1'))})")
        self._regex = re.compile("|".join(alternatives).encode("latin-1"))

    def treatment_of(self, key: bytes) -> Optional[Treatment]:
        """That of the first pattern which matches."""
        found = self._regex.match(key)
        return None if found is None else self._treatments.get(found.lastgroup)


def checked_patterns(given: object) -> Patterns:
    """The program's patterns, and after them the built-in ones. The first match counts."""
    given = {} if given is None else given
    if not isinstance(given, Mapping) or not all(isinstance(it, (str, bytes)) for it in given):
        raise TypeError("patterns is a dict with patterns of names as its keys, such as {'jobs:*': 'plain'}")
    for pattern, treatment in given.items():
        if treatment is not None:
            choice(Treatment, f"patterns[{pattern!r}], unless it is None,", treatment)
    return Patterns([*given.items(), *_BUILT_IN.items()])
