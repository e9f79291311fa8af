"""`MultiGuardInner`: the counterpart of `GuardInner` for the guard of several keys."""

from __future__ import annotations

from typing import Generic

from .._settings import OnLost
from .._types import Grant
from .guard_inner import GuardInner, R_co


class MultiGuardInner(Generic[R_co]):
    #: Only a run of `once` has an end to record, and it has one key.
    lacks_record = False

    def __init__(self, guards: list[GuardInner[R_co]], on_lost: OnLost) -> None:
        #: `Lost` watches this attribute, as it does that of a single guard.
        self.grant = AllGrants(guards)
        self.guards = guards
        self.on_lost: OnLost = on_lost
        #: Whether the locks were released or leaked.
        self.is_done = False

    def end_work(self) -> None:
        """Precedes the release at the end of a block. A key may expire while it waits for its turn."""
        for guard in self.guards:
            guard.end_work()

    def give_back(self) -> None:
        """Releases the locks that are still held, in the background."""
        self.is_done = True
        for guard in self.guards:
            guard.give_back()


class AllGrants(Generic[R_co]):
    """The view of several grants that `Lost` needs: it is lost as soon as one of them is."""

    def __init__(self, guards: list[GuardInner[R_co]]) -> None:
        self._guards = guards

    def is_lost(self) -> bool:
        return any(guard.grant.is_lost() for guard in self._guards)

    def dismiss_stand_in(self) -> None:
        for guard in self._guards:
            guard.grant.dismiss_stand_in()

    def valid_for(self) -> float:
        return min(guard.grant.valid_for() for guard in self._guards)

    def lost_within(self: AllGrants[Grant], seconds: float) -> bool:
        """Waits on the lease that ends first. `Lost.wait` calls this with short times, so it also
        notices a lock that was taken away."""
        first = min((guard.grant for guard in self._guards), key=lambda grant: grant.valid_for())
        return bool(self.is_lost() or first.lost_within(seconds) or self.is_lost())
