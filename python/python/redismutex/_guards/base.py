"""What the blocking and the asyncio guard of one key share."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Generic, Literal, NoReturn, Optional, TypeVar, cast

from .._holding.blocks import enter_block
from .._holding.guard_inner import GuardInner
from .._holding.lease_log import lease_log
from .._keys import Key, is_prefixed, mark_key, quoted, short_repr
from .._types import BaseGrant
from ..errors import MutexConfigError, MutexError, MutexUnlockError
from .counted_grant import CountedGrant

GUARD_SLOTS = ("_guard_inner", "key")

_G = TypeVar("_G", bound="Holding")


class Holding:
    """The base class of the blocking and the asyncio `Guard`."""

    # The subclasses declare the slots, because Python forbids slots here next to `_core.Block`.
    # Type checkers would refuse each assignment to those if they saw the empty `__slots__`.
    if not TYPE_CHECKING:
        __slots__ = ()

    key: Key
    _guard_inner: GuardInner[BaseGrant]

    @property
    def value(self) -> str:
        """The owner token stored under the key. It proves ownership, so do not log it."""
        return self._guard_inner.grant.value

    @property
    def fence(self) -> Optional[int]:
        """The fencing token: a number that grows with every grant of the key. Pass it to the
        protected store, which should reject lower tokens. `None` if the server refuses scripts."""
        return self._guard_inner.grant.fence

    def remaining(self) -> float:
        """Seconds until the lease ends; 0 afterwards, or once the lock is lost. A lease that is
        longer than `longest_lease` is lost sooner if the server stops answering."""
        grant = self._guard_inner.grant
        if not (remaining := grant.remaining()):
            grant.dismiss_stand_in()
        return remaining

    def is_valid(self) -> bool:
        """Whether the lease is still valid by the local clock. `False` in a forked child."""
        grant = self._guard_inner.grant
        if not (is_valid := grant.is_valid()):
            grant.dismiss_stand_in()
        return is_valid

    def refund(self) -> None:
        """Cancels this acquisition's `min_hold`, so that its release frees the lock or permit at
        once. Until then it is still held. This sends no request, so do not await it in asyncio.

        A nested acquisition with `reentrant=True` has no `min_hold` of its own to cancel.

        Raises:
            MutexUnlockError: The lock was already released.
        """
        if self._guard_inner.is_done:
            message = f"{quoted(self.key)} was released already: call refund() before that, inside the with block"
            raise MutexUnlockError(message, self.key)
        self._guard_inner.grant.keep_for(0.0)

    def _extended(self) -> None:
        if self._guard_inner.is_done:
            # A signal handler, thread or task released the lock during the extension.
            self._guard_inner.raise_released()

    @contextmanager
    def _downgrading(self) -> Iterator[None]:
        """Surrounds the downgrade of the grant."""
        inner = self._guard_inner
        if inner.is_done:
            inner.raise_released()
        if inner.grant.due is not None:
            raise MutexConfigError(
                f"{quoted(self.key)} cannot be downgraded: a run of once needs the whole lock to record its end",
                self.key,
            )
        try:
            yield
        except MutexError as error:
            mark_key(error, is_prefixed(self.key))
            if not inner.is_done and inner.grant.is_lost():
                inner.log_loss(error)
            raise
        self._extended()
        if inner.is_observed:
            lease_log().add(inner)

    def _defer_release(self) -> None:
        """Precedes the release of a guard that has a watch."""
        inner = self._guard_inner
        grant = inner.grant
        if inner.watch is None or inner.watch.has_seen_nothing():
            inner.watch = None
        elif not isinstance(grant, CountedGrant):
            inner.defer_release(grant)
        elif grant.end_if_last():
            inner.defer_release(cast(BaseGrant, grant.shared))
        else:
            # The other guards of a reentrant lock keep the watch.
            inner.watch = None

    def _enter(self) -> None:
        """Begins a `with` block."""
        self._guard_inner.claim_for_block()
        enter_block(self._guard_inner)

    def _give_back(self) -> None:
        """Ends a `with` block whose entry or exit was interrupted."""
        self._guard_inner.give_back()

    def __bool__(self) -> Literal[True]:
        self._guard_inner.expire_at_drop()
        return True

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "a lock that is held cannot be copied or pickled: pass on its key and value, call leak(), and let "
            "the other side call adopt(key, value)"
        )

    def __repr__(self) -> str:
        name = f"{type(self).__module__}.{type(self).__qualname__}"
        remaining = self._guard_inner.grant.remaining()
        return f"<{name} {short_repr(self.key)} fence={self.fence} remaining={remaining:.3f}>"


class _BaseLostEvent(Generic[_G]):
    __slots__ = ("_guard",)

    def __init__(self, guard: Optional[_G]) -> None:
        self._guard = guard

    def is_set(self) -> bool:
        """Whether the lock is lost."""
        if self._guard is None or not self._guard._guard_inner.grant.is_lost():
            return False
        self._guard._guard_inner.grant.dismiss_stand_in()
        return True
