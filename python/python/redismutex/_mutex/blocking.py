"""The acquisitions of the blocking mutex. Their twins for asyncio are at the end of `aio.py`.

A signal handler can raise at any line. So each acquisition makes its result inside
`_request_grant`, by a function `wrap`, and a grant that does not reach the caller is released.
"""

from __future__ import annotations

import contextlib
from functools import partial
from typing import Callable, TypeVar, Union

from .. import _calls, _log
from .._calls import Returning
from .._guards.guard import Guard
from .._guards.several_keys import MultiGuard
from .._guards.turn import Turn
from .._holding.blocks import enclosed
from .._holding.commits.deferred import deferred_releases
from .._holding.refusals import refusal, self_wait_error
from .._keys import Key, KeyLike, Name
from .._runtime.steps import drive
from .._settings import WHOLE_LOCK, count
from .._types import DoneRecord, Grant, NativeSettings, Schedule
from ..errors import BlockTimeExceedError, LockLost
from ..periods import Done, skipped
from .base import BaseMutex
from .blocking_inner import BlockingInner
from .key_request import KeyRequest
from .reentrancy import reenter
from .retake import retake
from .tracking import track

R = TypeVar("R")
T = TypeVar("T")


class BlockingMutex(BaseMutex):
    _mutex_inner: BlockingInner
    _mutex_inner_class = BlockingInner

    def _acquire(
        self, key: Key, name: Name, waits: bool, settings: NativeSettings, wrap: Callable[[Guard], T]
    ) -> T:
        inner = self._mutex_inner
        token = self._token()
        since = _log.now()
        if inner.options.reentrant and (nested := reenter(inner, key, settings, Guard, wrap)):
            return nested
        # A share may fit beside the caller's own, but must not wait: it might wait for the caller.
        is_nested = inner.is_inside_block_of(name)
        if is_nested and settings["share"] == WHOLE_LOCK:
            raise self_wait_error(key, waits)

        def tracked(grant: Grant) -> T:
            guard = Guard(key, grant, inner.options.on_lost)
            in_block = settings["renews_in_block"]
            is_try = not waits or settings["block_time"] == 0
            return wrap(track(inner, guard, since, settings["renew"], renews_in_block=in_block, is_try=is_try))

        try:
            return self._request_grant(_calls.Acquire(name, token, waits and not is_nested), settings, tracked)
        except BlockTimeExceedError as error:
            raise refusal(error, key, waits, is_nested) from None

    def _acquire_with(self, name: Name, settings: NativeSettings) -> Guard:
        """`acquire` for a `Lock`, which has checked its arguments and the enclosing blocks."""
        call = _calls.Acquire(name, self._token(), True)
        since = _log.now()
        return self._request_grant(
            call, settings, lambda grant: track(self._mutex_inner, Guard(name, grant), since, settings["renew"])
        )

    def _adopt(self, key: KeyLike, token: str) -> Guard:
        inner = self._mutex_inner
        since = _log.now()
        settings = inner.native_settings(share=WHOLE_LOCK)

        def adopt(name: Name) -> Guard:
            shown = inner.display_key(key, name)
            return self._request_grant(
                _calls.Adopt(name, token), settings, lambda grant: self._guard(shown, grant, since, settings)
            )

        first, *others = inner.adoption_names(key)
        try:
            return adopt(first)
        except LockLost:
            for name in others:
                with contextlib.suppress(LockLost):
                    return adopt(name)
            raise

    def _claim_run(self, key: KeyLike, due: Schedule, retries: int) -> Union[Turn, Done]:
        inner = self._mutex_inner
        name = inner.prefixed_name(key)
        call = _calls.Once(name, due, count("retries", retries))
        shown = inner.display_key(key, name)

        def result(outcome: Union[Turn, DoneRecord]) -> Union[Turn, Done]:
            return skipped(shown, outcome) if isinstance(outcome, dict) else outcome

        return self._once(shown, call, inner.native_settings(share=WHOLE_LOCK), result)

    def _once(
        self, key: Key, call: _calls.Once, settings: NativeSettings, wrap: Callable[[Union[Turn, DoneRecord]], T]
    ) -> T:
        inner = self._mutex_inner
        since = _log.now()
        settings = {**settings, "renew": True}

        def turn(outcome: Union[Grant, DoneRecord]) -> T:
            if isinstance(outcome, dict):
                return wrap(outcome)
            guard = Turn(key, outcome, inner.options.on_lost)
            return wrap(track(inner, guard, since, renews=True, is_try=not call.is_repeated))

        is_nested = inner.is_inside_block_of(call.key)
        if is_nested:
            # The caller holds this lock and must not wait, but one attempt may find the run done.
            settings["block_time"] = 0.0
        try:
            return self._request_grant(call, settings, turn)
        except BlockTimeExceedError:
            if is_nested:
                raise self_wait_error(key, waits=True, can_reenter=False) from None
            raise

    def _acquire_all(self, request: KeyRequest[Guard, Grant]) -> MultiGuard:
        inner = self._mutex_inner
        token = self._token()
        since = _log.now()
        grants = request.grants
        try:
            missing = request.reenter(Guard)
            nested = {name for name in enclosed(missing) if inner.is_inside_block_of(name)}
            for names, settings in request.batches(missing, nested):
                self._request_grant(_calls.AcquireAll(names, token), settings, grants.extend)
            for key, grant in zip(request.requested, grants):
                guard = self._guard(key, grant, since, request.settings, is_try=request.is_try)
                request.granted.append(request.add(guard))
            return MultiGuard(request, inner.options.on_lost)
        except BaseException as error:
            request.fail(error)
            raise

    def _request_grant(self, call: Returning[Grant, R], settings: NativeSettings, wrap: Callable[[R], T]) -> T:
        """Runs an acquisition and returns `wrap` of its outcome. After any exception, even from a
        signal handler, the grant is released, because the traceback would keep it alive."""
        inner = self._mutex_inner
        outcome = None
        send: Callable[[Returning[Grant, R], NativeSettings], R]
        send = partial(retake, inner, drive) if deferred_releases.get() else inner.call
        log = inner.begin_wait(call, settings)
        try:
            if _log.meter is None:
                outcome = send(call, settings)
            else:
                with _log.meter(self.label, call) as measured:
                    outcome = send(call, settings)
                    outcome = measured(outcome)
            if log is not None:
                log.end(call)
            return wrap(outcome)
        except BaseException as error:
            _calls.give_back(outcome)
            if log is not None:
                log.end(call)
            inner.wait_failed(call, settings, error)
            raise

    def _guard(self, key: Key, grant: Grant, since: float, settings: NativeSettings, is_try: bool = False) -> Guard:
        inner = self._mutex_inner
        return track(inner, Guard(key, grant, inner.options.on_lost), since, settings["renew"], is_try=is_try)
