"""Looks for the attributes that a library's class gives its objects, without an object of the user."""

from __future__ import annotations

from typing import Any, Callable


def made_with(*arguments: object) -> Callable[[Any, str], bool]:
    """A `has` for `Borrowed`, whose owner is a class. It makes an object from `arguments`."""

    def has(kind: Any, name: str) -> bool:
        try:
            # Not `hasattr`, because a mock or a proxy answers for any name.
            object.__getattribute__(kind(*arguments), name)
        except Exception:
            # A changed constructor must not break a lock either.
            return False
        return True

    return has
