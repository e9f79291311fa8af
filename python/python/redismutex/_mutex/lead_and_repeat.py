"""The parts of `lead`, `next_holder` and `repeat` that the blocking and the asyncio mutex share.

`_core.Repeat` decides on each delay, and on when to stop.
"""

from __future__ import annotations

import contextlib
import inspect
import threading
import weakref
from collections.abc import Generator, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, Callable, Generic, Optional, TypeVar, Union

from .. import _calls, _core, _log
from .._keys import Key, KeyLike, Name, quoted
from .._runtime.steps import Action
from .._runtime.threads import sleep
from .._runtime.wait_log import wait_log
from .._settings import WHOLE_LOCK, Seconds, count, seconds
from .._transport.client.base import BaseClientTransport
from .._types import DoneRecord, NativeSettings, Schedule
from ..errors import LockLost, MutexConfigError, MutexUnavailableError
from ..guard import Guard, Holder, Holding
from ..periods import Turn, skipped
from .base import BaseMutex

if TYPE_CHECKING:
    from .._types import AnyMutex
    from .aio_guard import Guard as AsyncGuard
    from .aio_guard import Turn as AsyncTurn

G = TypeVar("G", bound="Union[Turn, AsyncTurn]")
H = TypeVar("H", bound="Union[Guard, AsyncGuard]")
R = TypeVar("R")
#: The `_call` of either mutex.
Ask = Callable[[_calls.Returning[Any, object]], object]


class Stopped(BaseException):
    """Ends a wait whose `stop` event is set, as the exception of a signal handler would."""


class Attempts:
    """When a leader or a repeating job asks the server again."""

    def __init__(
        self, mutex: AnyMutex, key: KeyLike, machine: _core.Repeat, stop: Optional[threading.Event]
    ) -> None:
        if stop is not None and (not hasattr(stop, "is_set") or isinstance(stop, type)):
            raise TypeError(f"stop must be a threading.Event, not {stop!r}")
        self.name: Name = mutex._prefixed_name(key)
        self.key: Key = mutex._display_key(key, self.name)
        # Builds a request without sending it, so that an invalid key is refused at the call.
        _core.inspect(self.name)
        self.is_over: bool = False
        self._mutex = mutex
        self._machine = machine
        self._stop = stop
        self._ask_at = 0.0

    def delay_left(self) -> float:
        return max(self._ask_at - _log.now(), 0.0)

    def sleep(self) -> None:
        """Blocks until the next attempt is due. It polls `stop`, because a signal handler that sets
        an event can deadlock with `Event.wait` on its own thread."""
        self._check_stop()
        while left := self.delay_left():
            sleep(left if self._stop is None else min(left, _calls.STOP_POLL_SECONDS))
            self._check_stop()

    @contextlib.contextmanager
    def asking(self) -> Iterator[None]:
        """Surrounds a request, and turns an outage into a back-off."""
        try:
            yield
        except Exception as error:
            # Also after a permanent error, for a caller that only logs it.
            self._ask_after(self._machine.unavailable())
            if not (isinstance(error, MutexUnavailableError) or self._is_rotation(error)):
                _log.logger.error("cannot wait for %r: %s", self.key, error)
                raise
            self._on_outage(error)
            _log.logger.warning("%r: asking again in %.0f s: %s", self.key, self.delay_left(), error)

    def _is_rotation(self, error: Exception) -> bool:
        """Whether a login that has worked is refused. A native connection reports that as an outage."""
        if not isinstance(error, MutexConfigError):
            return False
        if not _core.Fault.of_server(error._code or "").is_refused_login():
            return False
        transport = self._mutex._transport()
        return isinstance(transport, BaseClientTransport) and transport.has_worked

    def _on_outage(self, error: Exception) -> None:
        """A leader has nothing to record, because its acquisition outlasts an outage."""

    def _ask_after(self, delay: Optional[float]) -> None:
        self.is_over = delay is None
        self._ask_at = _log.now() + (delay or 0.0)

    def _check_stop(self) -> None:
        if self._stop is not None and self._stop.is_set():
            wait_log().clear_fault(self)
            raise Stopped

    def _stop_check(self) -> _calls.CheckStop:
        return None if self._stop is None else self._check_stop


class Candidate(Attempts, Generic[H]):
    """One call of `lead`."""

    #: The guard of the current term.
    guard: Optional[H] = None
    # Whether the work is the wrong kind of function, which no retry mends.
    _is_refused = False

    def __init__(
        self, mutex: AnyMutex, key: KeyLike, retry_delay: Optional[Seconds], stop: Optional[threading.Event] = None
    ) -> None:
        delay = None if retry_delay is None else seconds("retry_delay", retry_delay)
        super().__init__(mutex, key, _core.Repeat.leader(delay), stop)
        #: Holds the value of the work, once that has returned in the current term.
        self.returned: list[Any] = []

    def request(self) -> tuple[_calls.Acquire, NativeSettings]:
        self._since = _log.now()
        call = _calls.Acquire(self.name, self._mutex._token(), True, self._stop_check())
        return call, {**self._mutex._native_settings(block_time=None), "renew": True, "wait_for_release": True}

    def elected(self, kind: Callable[[Key, R], H], grant: R) -> None:
        self.guard = self._mutex._track(kind(self.key, grant), self._since, renews=True)

    @contextlib.contextmanager
    def term(self) -> Iterator[None]:
        """Surrounds the guard's `with` block, whose release may be the first to find the loss."""
        failure = None
        self.returned = []
        try:
            yield
        except Exception as error:
            failure = error
        assert self.guard is not None
        is_lost = self.guard._loss_logged or self.guard.lost.is_set()
        if is_lost:
            _log.lost(self.guard)
        self.give_back()
        if failure is not None and self._is_refused:
            _log.logger.error("cannot lead %r: %s", self.key, failure)
            raise failure
        if failure is not None and not is_lost and not self.returned:
            self._ask_after(self._machine.failed())
            then = (
                "stops leading: see retry_delay"
                if self.is_over
                else f"campaigns again in {self.delay_left():.1f} s"
            )
            _log.logger.error(
                "the leader's work for %r has failed, and this process %s", self.key, then, exc_info=failure
            )
            if self.is_over:
                raise failure
            return
        if failure is not None and not isinstance(failure, LockLost):
            _log.logger.warning("the term as leader of %r has ended with %r", self.key, failure)
        self._ask_after(self._machine.lost() if is_lost else self._machine.ended())
        if self.is_over:
            _log.logger.info("the leader's work for %r has returned, and this process stops leading", self.key)

    def checked(self, result: Any, is_async: bool) -> Any:
        """Validates what the call of the work has returned."""
        is_awaited = is_async and inspect.isawaitable(result)
        is_generator = inspect.isgenerator(result) or inspect.isasyncgen(result)
        if is_awaited or not (is_async or is_generator or inspect.iscoroutine(result)):
            return result
        self._is_refused = True
        if inspect.iscoroutine(result):
            result.close()
        raise _wrong_work(is_async, is_generator)

    def give_back(self) -> None:
        """Releases a lock that no `with` block has released."""
        if self.guard is not None and not self.guard._done:
            self.guard._give_back()
        self.guard = None


def check_work(work: object, is_async: bool) -> None:
    """Refuses the wrong kind of function at the call, and not when a standby takes over."""
    if not callable(work):
        raise TypeError(f"work must be a function that takes the guard, not {type(work).__name__}")
    if inspect.isasyncgenfunction(work) or (inspect.isgeneratorfunction(work) and not is_async):
        raise _wrong_work(is_async, is_generator=True)
    # A function without `async` may return a coroutine, so `Candidate.checked` decides on those.
    if not is_async and inspect.iscoroutinefunction(work):
        raise _wrong_work(is_async)


def _wrong_work(is_async: bool, is_generator: bool = False) -> TypeError:
    if is_generator:
        return TypeError("work gives a generator, which would run without the lock: consume it inside the work")
    if is_async:
        return TypeError("work would block the event loop: define it with async def, or use redismutex.RedisMutex")
    return TypeError("work returns a coroutine: use redismutex.aio.RedisMutex, which awaits it")


class Job(Attempts):
    """One call of `repeat`."""

    def __init__(
        self,
        mutex: AnyMutex,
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
        self._turn: Optional[weakref.ref[Holding]] = None

    def _on_outage(self, error: Exception) -> None:
        self._has_fault = True
        wait_log().reported(self, self._mutex._wait_id(self.name), str(error))

    def recover(self, ask: Ask) -> Generator[Action, Any, None]:
        """Clears the fault if the server answers, because the attempt may then wait for long."""
        if self._has_fault:
            yield partial(ask, _calls.Inspect(self.name))
            self._has_fault = False
            wait_log().recovered(self, self._mutex._wait_id(self.name))

    def end_turn(self) -> None:
        """Begins the delay after the last turn, if that has not begun."""
        if self._turn is None:
            return
        turn, self._turn = self._turn(), None
        self._ask_after(self._machine.ended())
        if turn is not None and not turn._done and not turn._entered:
            # The loop's variable would keep the lock renewed, and block the job on every host.
            is_forgotten = turn.is_valid()
            turn._give_back()
            if is_forgotten:
                raise MutexConfigError(
                    f"the turn of {quoted(self.key)} has no outcome and was released: run the job in `with turn:` "
                    "(`async with` in asyncio), or call turn.finish(), before taking the next turn",
                    self.key,
                )

    def request(self) -> tuple[_calls.Once, NativeSettings]:
        when = (*self._when[:2], self._machine.max_late())
        call = _calls.Once(self.name, when, self._retries, self._stop_check(), self._machine.retry_delay())
        return call, self._mutex._native_settings(block_time=None, share=WHOLE_LOCK)

    def turn_of(self, outcome: Union[G, DoneRecord]) -> Optional[G]:
        if isinstance(outcome, dict):
            self._ask_after(self._machine.had_turn(outcome["left"]))
            if self._when[2] is not None and outcome["last"]["tries"] == 0:
                skipped(self.key, outcome)
            return None
        assert outcome._grant.due is not None
        self._machine.run_began(outcome._grant.due[1])
        self._turn = weakref.ref(outcome)
        outcome._repeats = True
        return outcome


def _outcome(ask: Ask, call: _calls.Returning[object, R]) -> Generator[Action, R, R]:
    """Keeps the type of the outcome, which a bare `yield` would lose."""
    return (yield partial(ask, call))


def watch_holder(
    mutex: BaseMutex, ask: Ask, key: KeyLike, seen: Optional[Holder]
) -> Generator[Action, Any, Optional[Holder]]:
    """The steps of `next_holder`, for `drive`."""
    if seen is not None and not isinstance(seen, Holder):
        raise TypeError(f"seen must be a Holder or None, not {type(seen).__name__}")
    call = _calls.InspectWithPause(mutex._lookup_name(key))
    watch = _core.HolderWatch()
    token = None if seen is None else seen.value
    while True:
        record, is_paused = yield from _outcome(ask, call)
        if watch.has_changed(token, None if record is None else record["value"], is_paused):
            return None if record is None else Holder._of(record)
        yield max(seconds("delay", mutex.delay), _core.SHORTEST_DELAY)
