"""Marks the keys that include a mutex's prefix, so that a lookup does not add it again."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Union

from .errors import MutexError

if TYPE_CHECKING:
    from enum import Enum
    from pathlib import PurePath
    from uuid import UUID

# What a user may call a lock, and what it is called in Redis.
Key = Union[str, bytes, int]
Name = Union[str, bytes]
# What is accepted as a key. At run time any object will do whose `str()` is the same everywhere.
KeyLike = Union[Key, float, "UUID", "PurePath", "Enum", tuple[Any, ...]]


def as_bytes(key: Key) -> bytes:
    """As the server knows it."""
    name = key_name(key)
    return name if isinstance(name, bytes) else name.encode(errors="surrogatepass")


def key_name(key: object) -> Name:
    """The name of a key without its prefix: `str(key)` for objects, as 1.0.0 wrote them."""
    if isinstance(key, (str, bytes)):
        return key
    if isinstance(key, (bytearray, memoryview)):
        return bytes(key)
    name = f"{key}" if isinstance(key, int) else str(key)
    # None and booleans are mistakes. An address or a set's order differs from process to process,
    # and each would lock a key of its own.
    if key is None or isinstance(key, (bool, set, frozenset)) or " at 0x" in name:
        raise TypeError(
            "a key is str, bytes, a number, or an object whose str() is the same in every process, "
            f"such as a UUID; not {type(key).__name__}"
        )
    return name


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
