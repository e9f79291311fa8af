"""The keys of one call of `acquire_all`, until it has a guard for each."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from .._holding.refusals import refusal, self_wait_error
from .._keys import Key, KeyLike, Name, as_bytes, key_list, key_name, mark_key
from .._settings import WHOLE_LOCK
from .._types import BaseGrant, NativeSettings, ShareOptions
from ..errors import BlockTimeExceedError, MutexConfigError, MutexError
from . import reentrancy
from .inner import MutexInner

if TYPE_CHECKING:
    from .._guards.kinds import SingleGuard

G = TypeVar("G", bound="SingleGuard")
# The kind of grant that a guard `G` has.
R = TypeVar("R", bound=BaseGrant)


NO_KEYS = "acquire_all needs at least one key, but the list is empty"


class KeyRequest(Generic[G, R]):
    """The keys of one `acquire_all` call, and the guards that it has so far."""

    def __init__(
        self,
        mutex: MutexInner,
        keys: Iterable[KeyLike],
        share: ShareOptions,
        waits: bool,
        settings: NativeSettings,
    ) -> None:
        self._mutex = mutex
        self.share = share
        self.waits: bool = waits
        self.settings: NativeSettings = settings if waits else {**settings, "block_time": 0.0}
        self.is_try: bool = self.settings["block_time"] == 0
        #: The name in Redis of each key as it was passed.
        self.names: dict[Any, bytes] = {}
        # The `Guard.key` of each name.
        self._keys: dict[bytes, Key] = {}
        #: The transport's grants, which `fail` releases even if they have no guard yet.
        self.grants: list[R] = []
        self.guards: dict[bytes, G] = {}
        #: The key of each of `grants`.
        self.requested: list[Key] = []
        #: The guard of each of `grants`.
        self.granted: list[G] = []
        self._requests_nested = False
        for key in key_list(keys, "acquire_all", "acquire(key)"):
            name = mutex.prefixed_name(key)
            encoded = as_bytes(name)
            self.names[key if name is key or _is_hashable(key) else key_name(key)] = encoded
            self._keys.setdefault(encoded, mutex.display_key(key, name))
        if not self.names:
            raise MutexConfigError(NO_KEYS)

    def reenter(self, kind: type[G]) -> dict[Name, Key]:
        """Adds a guard for each key that a reentrant mutex holds in this thread or task already.
        Returns the other keys, by the names to request from the transport."""
        if self._mutex.options.reentrant:
            for key in self._keys.values():
                reentrancy.reenter(self._mutex, key, self.settings, kind, self.add)
        return {key_name(key): key for name, key in self._keys.items() if name not in self.guards}

    def batches(self, missing: dict[Name, Key], nested: set[Name]) -> Iterator[tuple[list[Name], NativeSettings]]:
        """Yields the names and settings of each request. `nested` are the keys inside whose `with`
        block the caller is. A share of those may fit beside the caller's own, but must not wait. They
        come last, because nothing would renew them during the wait for the others."""
        if nested and self.share == WHOLE_LOCK:
            raise self_wait_error(next(key for name, key in missing.items() if name in nested), self.waits)
        for is_nested in (False, True):
            if names := [name for name in missing if (name in nested) is is_nested]:
                self._requests_nested = is_nested
                self.requested += [missing[name] for name in names]
                yield names, {**self.settings, "block_time": 0.0} if is_nested else self.settings

    def add(self, guard: G) -> G:
        self.guards[as_bytes(guard.key)] = guard
        return guard

    def fail(self, error: BaseException) -> None:
        """Releases all keys in the background, because the traceback of `error` would keep them.
        Raises `MutexLockError` instead of a timeout if the call does not wait."""
        for grant in (*(guard._guard_inner.grant for guard in self.guards.values()), *self.grants):
            grant.give_back()
        if isinstance(error, MutexError):
            mark_key(error, bool(self._mutex.options.prefix))
            if type(error) is BlockTimeExceedError and error.key is not None:
                raise refusal(error, error.key, self.waits, self._requests_nested) from None


def _is_hashable(key: object) -> bool:
    try:
        hash(key)
    except (TypeError, ValueError):
        return False
    return True
