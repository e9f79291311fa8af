"""Marks the keys that include a mutex's prefix, so that a lookup does not add it again."""

from __future__ import annotations

from ._core_types import Name
from .errors import MutexError


class _PrefixedStr(str):
    """A key that includes its prefix. Pickled, it is a plain `str`."""

    __slots__ = ()

    def __reduce__(self) -> tuple[type[str], tuple[str]]:
        return str, (str(self),)


class _PrefixedBytes(bytes):
    """As `_PrefixedStr`."""

    __slots__ = ()

    def __reduce__(self) -> tuple[type[bytes], tuple[bytes]]:
        return bytes, (self[:],)


def prefixed(name: Name) -> Name:
    return _PrefixedStr(name) if isinstance(name, str) else _PrefixedBytes(name)


def is_prefixed(key: object) -> bool:
    return isinstance(key, (_PrefixedStr, _PrefixedBytes))


def mark_key(error: MutexError, has_prefix: bool) -> None:
    """The core makes an error's `key` anew, without the mark."""
    if has_prefix and isinstance(error.key, (str, bytes)):
        error.key = prefixed(error.key)
