"""The parts of `get_or_compute` that the blocking and the asyncio mutex share."""

from __future__ import annotations

import contextlib
import inspect
from collections.abc import Iterator
from typing import Callable, Union

from .._blocks import refusal
from .._keys import KeyLike, mark_key
from .._settings import MUTEX_DEFAULT, WHOLE_LOCK, MutexDefault, Seconds, seconds
from .._types import ComputedResult, NativeSettings
from ..errors import BlockTimeExceedError, MutexError
from ..guard import Holding
from .base import BaseMutex


class FlightCall:
    """The validated arguments of one call of `get_or_compute`."""

    def __init__(
        self,
        mutex: BaseMutex,
        key: KeyLike,
        compute: Callable[[], object],
        ttl: Seconds,
        block_time: Union[Seconds, MutexDefault, None],
        expiry: Union[Seconds, MutexDefault],
    ) -> None:
        if not callable(compute):
            raise TypeError(f"f must be a function that returns bytes, not {type(compute).__name__}")
        self.name = mutex._prefixed_name(key)
        self.key = mutex._display_key(key, self.name)
        self._ttl = seconds("ttl", ttl)
        self._has_prefix = bool(mutex.prefix)
        self._waits, _ = mutex._call_settings(block_time, expiry, MUTEX_DEFAULT, WHOLE_LOCK)
        self._settings = mutex._native_settings(block_time, expiry, WHOLE_LOCK)

    @contextlib.contextmanager
    def joining(self, is_nested: bool) -> Iterator[NativeSettings]:
        """Yields the settings with which to wait for the result, and explains a busy lock.

        `is_nested`: the caller holds the lock, so it may read a stored result but must not wait."""
        block_time = self._settings["block_time"] if self._waits and not is_nested else 0.0
        try:
            yield {**self._settings, "renew": True, "block_time": block_time}
        except MutexError as error:
            mark_key(error, self._has_prefix)
            if isinstance(error, BlockTimeExceedError):
                raise refusal(error, self.key, self._waits, is_nested) from None
            raise

    def computed(self, guard: Holding, result: object) -> ComputedResult:
        """Validates the result that was computed under `guard`."""
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError(
                f"f returned a coroutine for {self.key!r}: use redismutex.aio.RedisMutex, which awaits it"
            )
        if not isinstance(result, (bytes, bytearray, memoryview)):
            raise TypeError(
                f"the result for {self.key!r} must be bytes, not {type(result).__name__}: encode it, or use "
                "the decorator single_flight, which serializes it"
            )
        return ComputedResult(guard.value, bytes(result), self._ttl, guard._grant.valid_for())
