"""Lock keys: the accepted types, their names in Redis, and a marker for prefixed keys."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Optional, Union

from ._interpreter import once_per_interpreter
from ._warn import warn_caller
from .errors import MutexError

if TYPE_CHECKING:
    from enum import Enum
    from pathlib import PurePath
    from uuid import UUID

# `Key` is a key as the user passes it; `Name` is the key in Redis.
Key = Union[str, bytes, int]
Name = Union[str, bytes]
# At run time, any object is accepted whose `str()` is equal in every process.
KeyLike = Union[Key, float, "UUID", "PurePath", "Enum", tuple[Any, ...]]

# As in the messages of the extension.
_LONGEST_SHOWN_KEY_BYTES = 512
_SEVERAL_KEYS = "To lock several keys, use acquire_all(keys), or keys= of with_redismutex or with_cache_lock"


def as_bytes(key: Key) -> bytes:
    name = key if type(key) is str else key_name(key)
    # Each key of `acquire_all` comes here twice, and a keyword would make the call slower.
    return name if isinstance(name, bytes) else name.encode("utf-8", "surrogatepass")


def quoted(key: object) -> str:
    """A key for a message, as the extension shows it: in double quotes, escaped, and cut if long."""
    if not isinstance(key, (str, bytes)):
        return repr(key)
    start, omitted = _cut(key)
    text = start.decode(errors="surrogateescape") if isinstance(start, bytes) else start
    return '"' + "".join(map(_escaped, text)) + '"' + omitted


def short_repr(key: object) -> str:
    """The `repr` of a key, cut if the key is long."""
    start, omitted = _cut(key) if isinstance(key, (str, bytes)) else (key, "")
    return repr(start) + omitted


def _cut(key: Name) -> tuple[Name, str]:
    """The part of `key` to show, and the text that stands for the rest."""
    name = as_bytes(key)
    if len(name) <= _LONGEST_SHOWN_KEY_BYTES:
        return key, ""
    start = name[:_LONGEST_SHOWN_KEY_BYTES]
    return start if isinstance(key, bytes) else start.decode(errors="ignore"), f"… ({len(name)} bytes)"


def _escaped(character: str) -> str:
    if "\udc80" <= character <= "\udcff":
        # `surrogateescape` has kept a byte that is not UTF-8.
        return f"\\x{ord(character) & 0xFF:02x}"
    return '\\"' if character == '"' else repr(character)[1:-1]


def key_name(key: object) -> Name:
    """The name of a key without its prefix: `str(key)` for objects, as 1.0.0 wrote them."""
    if isinstance(key, (str, bytes)):
        return key
    if isinstance(key, (bytearray, memoryview)):
        return bytes(key)
    name = f"{key}" if isinstance(key, int) else str(key)
    # `None` or a boolean is probably the caller's bug. A memory address or the order of a set
    # differs between processes, so each process would lock a different key.
    if key is None or isinstance(key, (bool, set, frozenset)) or " at 0x" in name:
        raise TypeError(
            "a key is str, bytes, a number, or an object whose str() is the same in every process, "
            f"such as a UUID; not {type(key).__name__}{f'. {_SEVERAL_KEYS}' if _is_collection(key) else ''}"
        )
    return name


def _is_collection(key: object) -> bool:
    if isinstance(key, (str, bytes, int, memoryview)) or not isinstance(key, Iterable):
        return False
    if isinstance(key, tuple):
        # A named tuple, or one of mixed types such as `("user", 7)`, names one thing.
        return not hasattr(key, "_fields") and len(set(map(type, key))) <= 1
    # An iterable with its own text, such as an IP network, is one key, unless it is an array.
    return type(key).__str__ is object.__str__ or bool(getattr(key, "ndim", 0))


def check_collection(key: object) -> None:
    """Refuses a list, which nearly always means several keys. Another collection, above all a tuple,
    may well be a compound key."""
    if isinstance(key, list) and _is_collection(key):
        raise TypeError(
            f"a list is not a key, because its items would stay unlocked. {_SEVERAL_KEYS}; if one key is meant, "
            "pass str(key)"
        )
    if _is_collection(key):
        warn_caller(
            f"this {type(key).__name__} is locked as one key, its text, and its items stay unlocked. "
            f"{_SEVERAL_KEYS}; if one key is meant, pass str(key)"
        )


def address_problem(name: Name) -> Optional[str]:
    """The message for a name with the default `repr` of an object, as `f"order:{order}"` may have."""
    text = as_bytes(name)
    address = re.search(rb" at 0x[0-9a-fA-F]{6}", text) if b" at 0x" in text else None
    if address is None or b"<" not in text[: address.start()] or b">" not in text[address.end() :]:
        return None
    return (
        f"the key {quoted(name)} contains a memory address, so other processes lock another key: use one "
        "that is the same in every process, such as the object's id in the database"
    )


def key_list(keys: Iterable[KeyLike], user: str, single: str) -> list[KeyLike]:
    """Refuses one key in the place of several. `user` takes several keys, `single` takes one."""
    if isinstance(keys, (str, bytes, bytearray, memoryview)) or not isinstance(keys, Iterable):
        raise TypeError(f"{user} needs a list of keys, not one {type(keys).__name__}: pass [key], or use {single}")
    return list(keys)


@once_per_interpreter
class _PrefixedStr(str):
    """A key that includes its prefix, so a lookup must not add it again. Pickles as a `str`."""

    __slots__ = ()

    def __reduce__(self) -> tuple[type[str], tuple[str]]:
        return str, (str(self),)


@once_per_interpreter
class _PrefixedBytes(bytes):
    __slots__ = ()

    def __reduce__(self) -> tuple[type[bytes], tuple[bytes]]:
        return bytes, (self[:],)


def prefixed(name: Name) -> Name:
    return _PrefixedStr(name) if isinstance(name, str) else _PrefixedBytes(name)


def is_prefixed(key: object) -> bool:
    return isinstance(key, (_PrefixedStr, _PrefixedBytes))


def mark_key(error: MutexError, has_prefix: bool) -> None:
    """Marks `error.key` as already prefixed, because errors from `_core` carry a bare string."""
    if has_prefix and isinstance(error.key, (str, bytes)):
        error.key = prefixed(error.key)
