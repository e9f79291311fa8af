"""What the blocking and the asyncio guard of one key share."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Generic, NoReturn, Optional, TypeVar

from .. import _log
from .._holding import early_release
from .._holding.blocks import enter_block
from .._holding.lease_log import lease_log
from .._keys import Key, is_prefixed, mark_key, quoted
from .._settings import OnLost
from .._types import BaseGrant
from ..errors import (
    LockLost,
    MutexConfigError,
    MutexError,
    MutexLockError,
    MutexUnavailableError,
    MutexUnlockError,
    _lost_in_outage,
)

GUARD_SLOTS = ("_client", "_done", "_entered", "_grant", "_is_renewed", "_loss_logged", "_on_lost", "_watch", "key")

_G = TypeVar("_G", bound="Holding")


class Holding:
    """The base class of the blocking and the asyncio `Guard`."""

    # The subclasses declare the slots, because Python forbids slots here next to `_core.Block`.
    # Type checkers would refuse each assignment to those if they saw the empty `__slots__`.
    if not TYPE_CHECKING:
        __slots__ = ()

    key: Key
    _grant: BaseGrant
    # Whether the lock was released or leaked.
    _done: bool
    _loss_logged: bool
    # Whether a `with` block has been entered for this guard.
    _entered: bool
    _on_lost: OnLost
    # Keeps the client's callbacks alive, to which the connection may refer only weakly.
    _client: object
    _is_renewed: bool
    _watch: Optional[early_release.Watch]

    @property
    def value(self) -> str:
        """The owner token stored under the key. It proves ownership, so do not log it."""
        return self._grant.value

    @property
    def fence(self) -> Optional[int]:
        """The fencing token: a number that grows with every grant of the key. Pass it to the
        protected store, which should reject lower tokens. `None` if the server refuses scripts."""
        return self._grant.fence

    def remaining(self) -> float:
        """Seconds until the lease ends; 0 afterwards, or once the lock is lost. A lease that is
        longer than `longest_lease` is lost sooner if the server stops answering."""
        return self._grant.remaining()

    def is_valid(self) -> bool:
        """Whether the lease is still valid by the local clock. `False` in a forked child."""
        return self._grant.is_valid()

    def refund(self) -> None:
        """Cancels this acquisition's `min_hold`, so that its release frees the lock or permit at
        once. Until then it is still held. This sends no request, so do not await it in asyncio.

        A nested acquisition with `reentrant=True` has no `min_hold` of its own to cancel.

        Raises:
            MutexUnlockError: The lock was already released.
        """
        if self._done:
            message = f"{quoted(self.key)} was released already: call refund() before that, inside the with block"
            raise MutexUnlockError(message, self.key)
        self._grant.keep_for(0.0)

    def _extended(self) -> None:
        if self._done:
            # A signal handler, thread or task released the lock during the extension.
            self._raise_released()

    @contextmanager
    def _downgrading(self) -> Iterator[None]:
        """Surrounds the downgrade of the grant."""
        if self._done:
            self._raise_released()
        if self._grant.due is not None:
            raise MutexConfigError(
                f"{quoted(self.key)} cannot be downgraded: a run of once needs the whole lock to record its end",
                self.key,
            )
        try:
            yield
        except MutexError as error:
            mark_key(error, is_prefixed(self.key))
            if not self._done and self._grant.is_lost():
                _log.lost(self)
            raise
        self._extended()
        if self._is_renewed:
            lease_log().add(self)

    def _enter(self) -> None:
        """Begins a `with` block."""
        self._claim_for_block()
        enter_block(self)

    def _claim_for_block(self) -> None:
        """Raises if the body of a `with` block would run without the lock."""
        if self._done:
            self._raise_released()
        if self._entered:
            # The inner block would release the lock of the outer one.
            raise MutexLockError(f"{quoted(self.key)} already protects another block: acquire it again", self.key)
        if self._on_lost == "raise" and not self.is_valid():
            # The lease has ended, or this is a forked child of the holder.
            _log.lost(self)
            raise LockLost(f"{quoted(self.key)} was lost before the block began", self.key)
        self._entered = True

    def _give_back(self) -> None:
        """Releases the lock in the background, as if the guard were dropped."""
        self._done = True
        self._grant.give_back()
        self._watch = None

    def _release_failed(self, error: MutexError) -> None:
        """Logs a loss. Raises it if `error` tells only of an outage, which matters less."""
        if isinstance(error, LockLost):
            mark_key(error, is_prefixed(self.key))
            _log.lost(self)
        elif isinstance(error, MutexUnavailableError) and self._grant.is_lost():
            _log.lost(self)
            message = f"{quoted(self.key)} is no longer ours, and its release has failed: {error}"
            raise _lost_in_outage(message, self.key) from None

    def _raise_released(self) -> NoReturn:
        if self._loss_logged:
            raise LockLost(f"{quoted(self.key)} is no longer ours", self.key)
        raise MutexUnlockError(f"{quoted(self.key)} was released already", self.key)

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "a lock that is held cannot be copied or pickled: pass on its key and value, call leak(), and let "
            "the other side call adopt(key, value)"
        )

    def __repr__(self) -> str:
        name = f"{type(self).__module__}.{type(self).__qualname__}"
        return f"<{name} {quoted(self.key)} fence={self.fence} remaining={self.remaining():.3f}>"


class _BaseLostEvent(Generic[_G]):
    __slots__ = ("_guard",)

    def __init__(self, guard: Optional[_G]) -> None:
        self._guard = guard

    def is_set(self) -> bool:
        """Whether the lock is lost."""
        return self._guard is not None and self._guard._grant.is_lost()
