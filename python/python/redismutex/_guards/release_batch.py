"""Releases the keys of `acquire_all` in one round trip."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Optional

from .._holding.guard_inner import GuardInner
from .._keys import is_prefixed, mark_key
from .._types import BaseGrant, MeasuredGrant, is_native
from ..errors import LockLost, MutexError, MutexUnlockError
from .counted_grant import CountedGrant

if TYPE_CHECKING:
    from .._types import AnyNativeGrant


class ReleaseBatch:
    """Those of `guards` that one native call releases."""

    def __init__(self, guards: Sequence[GuardInner[BaseGrant]], requested: set[GuardInner[BaseGrant]]) -> None:
        self.grants: dict[GuardInner[BaseGrant], AnyNativeGrant] = {}
        # The release bypasses these wrappers, so `report` has to tell them of it.
        self._measured: dict[GuardInner[BaseGrant], MeasuredGrant] = {}
        # The first key goes last, so that its next holder finds the other keys free.
        for guard in reversed(guards):
            grant: object = guard.grant
            counted = measured = None
            if isinstance(grant, CountedGrant):
                counted = grant
                grant = counted.shared
            if isinstance(grant, MeasuredGrant):
                measured = grant
                grant = measured.unmeasured
            if (
                guard in requested
                and is_native(grant)
                and grant.is_valid()
                and (counted is None or counted.end_if_last())
            ):
                guard.is_done = True
                if guard.watch is not None:
                    guard.defer_release(grant)
                self.grants[guard] = grant
                if measured is not None:
                    self._measured[guard] = measured

    def __bool__(self) -> bool:
        return bool(self.grants)

    def release(self) -> Any:
        """The error of each release, or `None`. For asyncio, an awaitable of that list."""
        grants = list(self.grants.values())
        return grants[0].release_all(grants)

    def report(self, errors: list[Optional[MutexError]], failures: list[MutexUnlockError]) -> None:
        """Adds the `errors` of lost or released locks to `failures`, and raises any other."""
        for guard, error in zip(self.grants, errors):
            if guard in self._measured:
                self._measured[guard].end(is_lost=isinstance(error, LockLost))
            if error is None or guard.excuses(error):
                continue
            if isinstance(error, LockLost):
                mark_key(error, is_prefixed(guard.key))
                guard.log_loss(error)
            if isinstance(error, MutexUnlockError):
                failures.append(error)
        for error in errors:
            if error is not None and not isinstance(error, MutexUnlockError):
                raise error
