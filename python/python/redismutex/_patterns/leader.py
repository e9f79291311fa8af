"""One call of `lead`, and the steps of `next_holder`."""

from __future__ import annotations

import contextlib
import inspect
import threading
from collections.abc import Generator, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, Callable, Generic, Optional, TypeVar, Union, cast

from .. import _calls, _core, _log
from .._guards.guard import Guard
from .._guards.kinds import inner_of
from .._holding.refusals import self_wait_error
from .._keys import Key, KeyLike
from .._mutex.blocking import BlockingMutex
from .._mutex.inner import MutexInner
from .._mutex.tracking import track
from .._runtime.exits import exit_code_of
from .._runtime.steps import Action
from .._runtime.suspended import is_coroutine, is_generator
from .._settings import Seconds, seconds
from .._types import NativeSettings
from ..errors import LockLost
from ..guard import Holder
from .attempts import Attempts, Stopped

if TYPE_CHECKING:
    from .._guards.aio_guard import Guard as AsyncGuard


H = TypeVar("H", bound="Union[Guard, AsyncGuard]")

R = TypeVar("R")


class Candidate(Attempts, Generic[H]):
    """One call of `lead`."""

    #: The guard of the current term.
    guard: Optional[H] = None
    # Whether the work is the wrong kind of function, which no retry mends.
    _is_refused = False

    def __init__(
        self,
        mutex: MutexInner,
        new_token: Callable[[], Optional[str]],
        key: KeyLike,
        retry_delay: Optional[Seconds],
        stop: Optional[threading.Event] = None,
    ) -> None:
        delay = None if retry_delay is None else seconds("retry_delay", retry_delay)
        super().__init__(mutex, key, _core.Repeat.leader(delay), stop)
        self._new_token = new_token
        #: Holds the value of the work, once that has returned in the current term.
        self.returned: list[Any] = []

    def request(self) -> tuple[_calls.Acquire, NativeSettings]:
        self._since = _log.now()
        call = _calls.Acquire(self.name, self._new_token(), True, self._stop_callback())
        return call, {**self._mutex.native_settings(block_time=None), "renew": True, "wait_for_release": True}

    def elected(self, kind: Callable[[Key, R], H], grant: R) -> None:
        self.guard = track(self._mutex, kind(self.key, grant), self._since, renews=True)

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
        held = self.guard._guard_inner
        is_lost = held.has_logged_loss or self.guard.lost.is_set()
        if is_lost:
            held.log_loss()
        self.give_back()
        if failure is not None and not is_lost and exit_code_of(failure) == 0:
            # `typer.Exit()` is an `Exception`, but says that the work has succeeded.
            raise failure
        if failure is not None and self._is_refused:
            _log.logger.error("cannot lead %r: %s", self.key, failure)
            raise failure
        if failure is not None and not is_lost and not self.returned:
            self._ask_after(self._machine.failed())
            then = (
                "stops leading: see retry_delay"
                if self.is_over
                else f"campaigns again in {_log.rounded(self.delay_left())}"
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
        if is_awaited or not (is_async or is_generator(result) or is_coroutine(result)):
            return result
        self._is_refused = True
        if is_coroutine(result):
            result.close()
        raise _wrong_work(is_async, is_generator(result))

    def give_back(self) -> None:
        """Releases a lock that no `with` block has released."""
        if self.guard is not None and not (held := inner_of(self.guard)).is_done:
            held.give_back()
        self.guard = None


def run_terms(mutex: BlockingMutex, candidate: Candidate[Guard], work: Callable[[Guard], R]) -> Optional[R]:
    """The loop of the blocking `lead`."""
    if mutex._mutex_inner.is_inside_block_of(candidate.name):
        raise self_wait_error(candidate.key, waits=True, can_reenter=False)
    try:
        while not candidate.is_over:
            candidate.sleep()
            with candidate.asking():
                mutex._request_grant(*candidate.request(), partial(candidate.elected, Guard))
            if candidate.guard is not None:
                with candidate.term(), candidate.guard as guard:
                    candidate.returned.append(candidate.checked(work(guard), is_async=False))
        return cast(R, candidate.returned[0])
    except Stopped:
        return None
    finally:
        candidate.give_back()


def check_work(work: object, is_async: bool) -> None:
    """Refuses the wrong kind of function at the call, and not when a standby takes over."""
    if not callable(work):
        raise TypeError(f"work must be a function that takes the guard, not {type(work).__name__}")
    if inspect.isasyncgenfunction(work) or (inspect.isgeneratorfunction(work) and not is_async):
        raise _wrong_work(is_async, yields=True)
    # A function without `async` may return a coroutine, so `Candidate.checked` decides on those.
    if not is_async and inspect.iscoroutinefunction(work):
        raise _wrong_work(is_async)


def _wrong_work(is_async: bool, yields: bool = False) -> TypeError:
    if yields:
        return TypeError("work gives a generator, which would run without the lock: consume it inside the work")
    if is_async:
        return TypeError("work would block the event loop: define it with async def, or use redismutex.RedisMutex")
    return TypeError("work returns a coroutine: use redismutex.aio.RedisMutex, which awaits it")


def _outcome(mutex: MutexInner, call: _calls.Returning[object, R]) -> Generator[Action, R, R]:
    """Keeps the type of the outcome, which a bare `yield` would lose."""
    return (yield partial(mutex.call, call))


def watch_holder(
    mutex: MutexInner, key: KeyLike, seen: Optional[Holder], delay: Callable[[], Seconds]
) -> Generator[Action, Any, Optional[Holder]]:
    """The steps of `next_holder`, for `drive`."""
    if seen is not None and not isinstance(seen, Holder):
        raise TypeError(f"seen must be a Holder or None, not {type(seen).__name__}")
    call = _calls.InspectWithPause(mutex.lookup_name(key))
    watch = _core.HolderWatch()
    token = None if seen is None else seen.value
    while True:
        record, is_paused = yield from _outcome(mutex, call)
        if watch.has_changed(token, None if record is None else record["value"], is_paused):
            return None if record is None else Holder._of(record)
        yield max(seconds("delay", delay()), _core.SHORTEST_DELAY)
