"""One call of `repeat`."""

from __future__ import annotations

import threading
import weakref
from collections.abc import Generator
from functools import partial
from typing import TYPE_CHECKING, Any, Optional, TypeVar, Union

from .. import _calls, _core
from .._guards.turn import Turn
from .._holding.guard_inner import GuardInner
from .._keys import KeyLike, quoted
from .._mutex.inner import MutexInner
from .._runtime.steps import Action
from .._runtime.wait_log import wait_log
from .._settings import WHOLE_LOCK, Seconds, count, seconds
from .._types import BaseGrant, DoneRecord, NativeSettings, Schedule
from ..errors import MutexConfigError
from ..periods import skipped
from .attempts import Attempts

if TYPE_CHECKING:
    from .._guards.aio_turn import Turn as AsyncTurn


G = TypeVar("G", bound="Union[Turn, AsyncTurn]")


class Job(Attempts):
    """One call of `repeat`."""

    def __init__(
        self,
        mutex: MutexInner,
        key: KeyLike,
        when: Schedule,
        retries: int,
        retry_delay: Optional[Seconds],
        stop: Optional[threading.Event] = None,
    ) -> None:
        delay = None if retry_delay is None else seconds("retry_delay", retry_delay)
        super().__init__(mutex, key, _core.Repeat.job(when, count("retries", retries), delay), stop)
        self._when = when
        self._retries = retries
        self._has_fault = False
        # Weak, so that a turn that is dropped after `break` releases its lock.
        self._turn: Optional[weakref.ref[GuardInner[BaseGrant]]] = None

    def _on_outage(self, error: Exception) -> None:
        self._has_fault = True
        wait_log().reported(self, self._mutex.wait_id(self.name), str(error))

    def recover(self) -> Generator[Action, Any, None]:
        """Clears the fault if the server answers, because the attempt may then wait for long."""
        if self._has_fault:
            yield partial(self._mutex.call, _calls.Inspect(self.name))
            self._has_fault = False
            wait_log().recovered(self, self._mutex.wait_id(self.name))

    def end_turn(self) -> None:
        """Begins the delay after the last turn, if that has not begun."""
        if self._turn is None:
            return
        turn, self._turn = self._turn(), None
        self._ask_after(self._machine.ended())
        if turn is not None and not turn.is_done and not turn.is_entered:
            # The loop's variable would keep the lock renewed, and block the job on every host.
            is_forgotten = turn.grant.is_valid()
            turn.give_back()
            if is_forgotten:
                raise MutexConfigError(
                    f"the turn of {quoted(self.key)} has no outcome and was released: run the job in `with turn:` "
                    "(`async with` in asyncio), or call turn.finish(), before taking the next turn",
                    self.key,
                )

    def request(self) -> tuple[_calls.Once, NativeSettings]:
        when = self._when._replace(max_late=self._machine.max_late())
        call = _calls.Once(self.name, when, self._retries, self._stop_callback(), self._machine.retry_delay())
        return call, self._mutex.native_settings(block_time=None, share=WHOLE_LOCK)

    def turn_of(self, outcome: Union[G, DoneRecord]) -> Optional[G]:
        if isinstance(outcome, dict):
            self._ask_after(self._machine.had_turn(outcome["left"]))
            if self._when.max_late is not None and outcome["last"]["tries"] == 0:
                skipped(self.key, outcome)
            return None
        turn = outcome._guard_inner
        assert turn.grant.due is not None
        self._machine.run_began(turn.grant.due[1])
        self._turn = weakref.ref(turn)
        outcome._repeats = True
        return outcome
