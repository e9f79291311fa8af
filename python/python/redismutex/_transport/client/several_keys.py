"""`acquire_all` for the client transport, which requests the keys one after another."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import suppress
from functools import partial
from typing import Any, Callable

from ... import _core, _log
from ..._keys import Name, as_bytes
from ..._types import NativeSettings
from ...errors import BlockTimeExceedError, LockLost, MutexError
from .commands import Action

# A lease is extended at the end if less than this part of its length is left.
_FRESH = 0.9


class KeySequence:
    """Acquires keys in the order of their bytes, which keeps two callers from deadlocking."""

    def __init__(self, keys: list[Name], settings: NativeSettings) -> None:
        self._keys = keys
        self._settings = settings
        self._grants: dict[Name, Any] = {}

    def run(self, acquire: Callable[[Name, NativeSettings], Any]) -> Generator[Action, Any, list[Any]]:
        """Returns the grants in the order of `keys`. After any exception, call `give_back`."""
        try:
            yield from self._acquire(acquire)
        except (BlockTimeExceedError, LockLost):
            # The server answers, so the keys can be free by the time the caller sees the error.
            with suppress(MutexError):
                for grant in reversed(self._grants.values()):
                    with suppress(LockLost):
                        yield grant.release
            raise
        return [self._grants[key] for key in self._keys]

    def give_back(self) -> None:
        """Releases the keys that are still held, in the background."""
        for grant in self._grants.values():
            grant.give_back()

    def _acquire(self, acquire: Callable[[Name, NativeSettings], Any]) -> Generator[Action, Any, None]:
        settings, order = self._settings, sorted(set(self._keys), key=as_bytes)
        deadline = _log.now() + settings["block_time"]
        # The earlier keys are renewed during the wait for a later one, even if `renew` is off.
        renews_meanwhile = not settings["renew"] and settings["block_time"] > 0
        for key in order:
            left = deadline - _log.now()
            step: NativeSettings = {**settings, "block_time": 0.0}
            if left >= _core.SHORTEST_DELAY:
                step.update({"block_time": left, "delay": min(settings["delay"], left)})
            if renews_meanwhile and key != order[-1]:
                step.update({"renew": True, "max_hold": None})
            self._grants[key] = yield partial(acquire, key, step)
        expiry = settings["expiry"] or _core.DEFAULT_EXPIRY
        for key in order[:-1]:
            grant = self._grants[key]
            if not grant.is_valid():
                raise LockLost(f"{key!r} was lost during the wait for the other keys", key)
            if renews_meanwhile:
                grant.stop_renewal()
                if grant.remaining() < expiry * _FRESH:
                    yield partial(grant.extend, expiry)
