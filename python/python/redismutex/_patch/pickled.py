"""The classes behind a switched lock, and how it is pickled. Stored pickles have all these names."""

from __future__ import annotations

import copyreg
from typing import Any, SupportsIndex

from .. import aio
from ..lock import Lock
from ..mutex import RedisMutex
from .leniency import LenientAsyncInner, LenientBlockingInner
from .switching import PUBLISHED_MODULE, switched_class


def _blank(kind: type, original: type, ours: type) -> object:
    """Makes the object for a pickle or a copy."""
    return object.__new__(switched_class(kind, original, ours))


class _Picklable:
    _redismutex_unswitched: type
    _redismutex_origin: tuple[type, type]

    def __reduce_ex__(self, protocol: SupportsIndex) -> Any:
        # `pickle` could not find the result of `switched_class` by its name.
        kind = self._redismutex_unswitched
        reduced: Any = super().__reduce_ex__(2)
        make, arguments, *rest = reduced
        if make is vars(copyreg)["__newobj__"]:
            return _blank, (kind, *self._redismutex_origin), *rest
        # A subclass has its own `__reduce__`.
        return kind if make is type(self) else make, arguments, *rest


class _Mutex(RedisMutex):
    _mutex_inner_class = LenientBlockingInner


class _AsyncMutex(aio.RedisMutex):
    _mutex_inner_class = LenientAsyncInner


class _Lock(_Picklable, Lock):
    _redismutex_mutex_class = _Mutex


class _AsyncLock(_Picklable, aio.Lock):
    _redismutex_mutex_class = _AsyncMutex


for _named in (_blank, _Mutex, _AsyncMutex, _Lock, _AsyncLock):
    _named.__module__ = PUBLISHED_MODULE
