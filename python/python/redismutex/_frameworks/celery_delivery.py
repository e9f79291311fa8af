"""One delivery of a `MutexTask`: its lock, its predecessors and its duplicates.

A *duplicate* is another delivery with the same id and attempt. Two more locks keep it from running:
the *claim*, while a task with only a share runs, and the *finished marker* afterwards.
"""

from __future__ import annotations

import contextlib
import hashlib
import time
from dataclasses import replace
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, Callable, Optional

from celery.exceptions import Ignore, Reject

from .. import _core
from .._guards.guard import Guard
from .._log import logger
from .._mutex.blocking_inner import BlockingInner, leaving_young_server
from .._runtime.suspended import is_coroutine, is_generator
from .._settings import WHOLE_LOCK, Options
from .._types import NativeSettings
from ..errors import BlockTimeExceedError, MutexError, MutexLockError, MutexPausedError, MutexUnavailableError
from ..guard import Holder
from ..mutex import RedisMutex
from .celery_task import (
    acquire_unless_far_off,
    is_pause_or_stop,
    is_redelivered,
    log_name,
    requeue_in_outage,
    requeue_later,
    retry_later,
    short_young_wait,
    time_limited_wait,
)
from .celery_unique import MARKER_HEADER, Markers, marker_of
from .common import give_back, log_skip
from .prepared import mutex_for_call

if TYPE_CHECKING:
    from ..celery import MutexTask

# How often a task checks the holder while its earlier attempt or its sender holds the lock.
_POLL_SECONDS = 1.0
# The header of a requeued task that is to be ignored once a duplicate of it has finished. The value
# is the suffix of that duplicate's owner token.
_DUPLICATE_HEADER = "redismutex_duplicate_of"
# The header of a task that was requeued in an outage: its tag, and the Unix time when it met that.
_OUTAGE_HEADER = "redismutex_outage_since"
# A task that neither retries nor requeues outlasts a restart, but a longer outage must show.
_OUTAGE_SECONDS = 60.0


class _DeliveryInner(BlockingInner):
    """Keeps the label of a delivery out of the options, which all deliveries share."""

    #: `None` if `mutex_settings` has a label.
    delivery_label: Optional[str] = None

    def native_settings(self, *args: Any, **overrides: Any) -> NativeSettings:
        settings = super().native_settings(*args, **overrides)
        return settings if self.delivery_label is None else {**settings, "label": self.delivery_label}


class _TaggedMutex(RedisMutex):
    """Appends the task's identity to each owner token. The label cannot carry it: users can set the
    label, and servers without scripts do not store it."""

    _mutex_inner: _DeliveryInner
    _mutex_inner_class = _DeliveryInner
    _tag = ""

    @property
    def label(self) -> str:  # type: ignore[override]
        return self._mutex_inner.delivery_label or self._mutex_inner.options.label

    def generate_unique_id(self) -> str:
        return super().generate_unique_id() + self._tag

    def without_holds(self) -> _TaggedMutex:
        """A mutex like this one, to which `min_hold` and `max_hold` do not apply."""
        inner = self._mutex_inner
        mutex = mutex_for_call(_TaggedMutex, self.redis, _without_holds(inner.options))
        mutex._mutex_inner.delivery_label = inner.delivery_label
        return mutex


@lru_cache(maxsize=256)
def _without_holds(options: Options) -> Options:
    return replace(options, min_hold=0.0, max_hold=None)


class _TaskDelivery:
    """One call of a task. It acquires the lock, and waits while a predecessor holds the lock: an
    earlier attempt of the task, or the task that sent it."""

    def __init__(self, task: MutexTask, mutex: _TaggedMutex, key: str, markers: Markers) -> None:
        request = task.request
        self.mutex = mutex
        self.name = log_name(task)
        #: The last holder that was seen, for the log.
        self.holder: Optional[Holder] = None
        #: If the task takes only a share, the exclusive mutex that keeps its duplicates out.
        self.claim: Optional[Guard] = None
        #: All that this delivery has acquired, including the claim.
        self.guards: list[Guard] = []
        self._task = task
        self._key = key
        self._markers = markers
        self._options = mutex._mutex_inner.options
        # Whether a finished marker is that of a duplicate, and not of earlier work under this id.
        self._heeds_marker = False
        self._requeues = task.mutex_on_busy == "requeue"
        # Only a worker's outermost call may wait: a nested call would wait for its own caller.
        self._from_broker = not (request.called_directly or request.is_eager or request.get("_mutex_called"))
        if not self._from_broker:
            return
        request._mutex_called = True
        # With "retry", do not wait for the task that sent this one: retrying frees the worker.
        ids = [request.id] if task.mutex_on_busy == "retry" else [request.id, request.parent_id]
        self._predecessors = [f":{_digest(one)}:" for one in ids if one is not None]
        # The mutex of the claim and the marker, to which `min_hold` does not apply.
        self._own_mutex = mutex.without_holds() if self._options.min_hold else mutex
        self._tag = mutex._tag = self._own_mutex._tag = f":{_digest(request.id)}:{request.retries}"
        self._marker = f"redismutex-finished{self._tag}"
        # If a task sends itself under its own id, each delivery is new work, not a duplicate.
        self._has_duplicates = bool(request.retries) or request.parent_id != request.id
        # A redelivery may find its own marker, if its worker was killed before storing the result.
        self._heeds_marker = request.get(_DUPLICATE_HEADER) == self._tag and not is_redelivered(task)

    def run(self, body: Callable[[], object]) -> object:
        """Calls `body` under the lock, or does what `mutex_on_busy` says."""
        try:
            return self._run(body)
        except BaseException:
            # A time limit, or the loss of the claim, may have come before the `with` block.
            give_back(*self.guards)
            self._markers.confirm_if_requeued()
            raise

    def _run(self, body: Callable[[], object]) -> object:
        try:
            guard = self.acquire()
        except (MutexLockError, BlockTimeExceedError, MutexUnavailableError) as error:
            self.requeue_if_wanted(error)
            if self._task.mutex_on_busy == "retry":
                raise retry_later(self._task, error) from error
            if self._task.mutex_on_busy == "skip" and isinstance(error, (MutexLockError, BlockTimeExceedError)):
                log_skip(self.name, error.key, self.holder)
                return None
            raise
        finally:
            # Not earlier: the previous mutex keeps the connection open until this one uses it.
            self._task._last_mutex = self.mutex
        with self.claim or contextlib.nullcontext(), guard:
            try:
                result = body()
            except (Ignore, Reject):
                # The task is not finished: after `replace` or a requeue, its id must run again.
                raise
            except Exception:
                self.mark_finished(guard)
                raise
            _refuse_deferred_body(self._task, result)
            self.mark_finished(guard)
            return result

    def acquire(self) -> Guard:
        """Raises `Ignore` for a duplicate, and the errors of `RedisMutex.acquire`."""
        with short_young_wait(self._task) if self._from_broker else contextlib.nullcontext():
            return self._acquire_with_claim()

    def _acquire_with_claim(self) -> Guard:
        if self._from_broker and self._has_duplicates and self._options.share != WHOLE_LOCK:
            if self._options.min_hold:
                # The permit of a duplicate that has finished outlasts its claim.
                self._is_held_by_predecessor(self._key)
            # A duplicate would get a free permit, and run beside the first delivery.
            self.claim = self._acquire(self._own_mutex, f"redismutex-running{self._tag}", limit=None)
        try:
            guard = self._acquire(self.mutex, self._key)
            # The header decides, because `mutex_unique_for` may have been removed since the send.
            if self._from_broker and (queued := marker_of(self._task.request)):
                try:
                    self._markers.free_before_body(queued)
                except BaseException:
                    _release_unused(guard)
                    raise
        except BaseException:
            if self.claim is not None:
                with contextlib.suppress(MutexError):
                    self.claim.release()
            raise
        self._kept_until = time.monotonic() + self._options.min_hold
        return guard

    def requeue_if_wanted(self, error: MutexError) -> None:
        """Raises `Ignore` if the task goes back to the broker."""
        if not self._from_broker:
            return
        if self._requeues or is_pause_or_stop(error):
            requeue_later(self._task, error, self._requeue_headers())
        # A wrong password or certificate is no outage that passes.
        is_outage = isinstance(error, MutexUnavailableError) and error._allows_running
        if is_outage and self._task.mutex_on_busy != "retry":
            # A retry of the body copies the header, but has another tag.
            tag, _, earlier = (self._task.request.get(_OUTAGE_HEADER) or "").partition(" ")
            since = float(earlier) if tag == self._tag else time.time()
            headers = {**self._requeue_headers(), _OUTAGE_HEADER: f"{self._tag} {since}"}
            requeue_in_outage(self._task, error, headers, since + _OUTAGE_SECONDS)

    def _acquire(self, mutex: RedisMutex, key: str, **options: Any) -> Guard:
        acquire: Callable[..., Guard] = partial(mutex.acquire, key, **options)
        if self._requeues and self._from_broker:
            acquire = partial(acquire_unless_far_off, mutex, acquire)
        try:
            guard = self._try_acquire(mutex, key, options)
            while guard is None:
                guard = self._wait_for_predecessor(mutex, key, options)
                try:
                    guard = guard or acquire()
                except (MutexLockError, BlockTimeExceedError):
                    # A duplicate may have taken the lock since it was seen free.
                    if not (self._from_broker and self._is_held_by_predecessor(key)):
                        self._ignore_if_finished()
                        raise
        except MutexUnavailableError as error:
            if is_pause_or_stop(error):
                # The marker may expire before that ends, and the next delivery would run.
                self._ignore_if_finished()
            raise
        try:
            self.guards.append(guard)
            self._ignore_if_finished()
        except BaseException:
            _release_unused(guard)
            raise
        return guard

    def _try_acquire(self, mutex: RedisMutex, key: str, options: dict[str, Any]) -> Optional[Guard]:
        if not self._from_broker:
            return mutex.try_acquire(key, **options)
        # Even a try waits some seconds at a young server, maybe beyond a worker's soft limit.
        with time_limited_wait(self._task, key, self._requeue_headers):
            return mutex.try_acquire(key, **options)

    def mark_finished(self, guard: Guard) -> None:
        """Writes a marker key, so that a waiting duplicate can distinguish a finished run from a
        killed worker.

        The marker lasts for the rest of `min_hold` and a part of the lease. Without `min_hold` it
        expires first, so if the worker is killed before Celery has stored the result, a duplicate
        that waits still runs."""
        expiry = min(guard.remaining(), (self.claim or guard).remaining()) * 0.75
        expiry += max(self._kept_until - time.monotonic(), 0)
        if not self._from_broker or expiry < _core.SHORTEST_EXPIRY:
            return
        try:
            try:
                with leaving_young_server(within=0):
                    marker = self._own_mutex.try_acquire(self._marker, expiry=expiry, limit=None)
            except MutexPausedError:
                # A pause or a young server protects holders of lost locks, and a marker is no lock.
                marker = self._markers.acquire_despite_pause(self._marker, expiry)
        except MutexError as error:
            logger.warning("a duplicate of %s would run again: %s", self.name, error)
            return
        if marker is not None:
            marker.leak()

    def _wait_for_predecessor(self, mutex: RedisMutex, key: str, options: dict[str, Any]) -> Optional[Guard]:
        """Waits while a predecessor holds the lock. Returns the guard if that wait acquired it."""
        if not self._from_broker:
            self.holder = self.mutex.holder(key)
            return None
        with time_limited_wait(self._task, key, self._requeue_headers) as time_left:
            while self._is_held_by_predecessor(key):
                block_time = min(time_left(), _POLL_SECONDS)
                with contextlib.suppress(BlockTimeExceedError):
                    return mutex.acquire(key, blocking=True, block_time=block_time, **options)
        return None

    def _is_held_by_predecessor(self, key: str) -> bool:
        """Reads the holders, and raises `Ignore` if a duplicate is known to have finished."""
        self.holder = holder = self.mutex.holder(key)
        holders = () if holder is None else holder.holders or (holder,)
        by_duplicate = any(one.value.endswith(self._tag) for one in holders)
        if self._has_duplicates and not self._heeds_marker:
            # If there is no marker yet, a later one is that of a duplicate, even of an unseen one.
            is_late_copy = by_duplicate and not is_redelivered(self._task)
            self._heeds_marker = is_late_copy or not self.mutex.locked(self._marker)
        if self._options.min_hold or not by_duplicate:
            # Check now: the marker may expire while another task runs, and waiting for the end of
            # `min_hold` would occupy the worker.
            self._ignore_if_finished()
        return any(map(self._is_predecessor, holders))

    def _requeue_headers(self) -> dict[str, Any]:
        headers: dict[str, object] = {_DUPLICATE_HEADER: self._heeds_marker and self._tag}
        if self._task.request.get(_OUTAGE_HEADER):
            # The server has answered since, so a later outage is another one.
            headers[_OUTAGE_HEADER] = ""
        if queued := marker_of(self._task.request):
            # Celery copies only `request.headers`, which need not have the message's own.
            headers[MARKER_HEADER] = list(queued)
        return headers

    def _is_predecessor(self, holder: Holder) -> bool:
        if self._requeues:
            return self._has_duplicates and holder.value.endswith(self._tag)
        return any(tag in holder.value for tag in self._predecessors)

    def _ignore_if_finished(self) -> None:
        # No duplicate can finish while this delivery holds the claim.
        if self._heeds_marker and self.claim is None and self.mutex.locked(self._marker):
            logger.warning("skipped %s: lock %r was held by a duplicate, which has finished", self.name, self._key)
            # A return value would replace the first delivery's result, and continue its chain.
            raise Ignore


def _refuse_deferred_body(task: MutexTask, result: object) -> None:
    """Only the result tells, because a later base class may run an `async def` under the lock."""
    if is_coroutine(result):
        # Avoids the "never awaited" warning.
        result.close()
    elif not is_generator(result):
        return
    raise TypeError(
        f"the body of {task.name} would run after its lock is released: take the lock inside it, or make the task "
        "a plain function that runs it to its end, as asyncio.run() or list() does"
    )


def _release_unused(guard: Guard) -> None:
    """The body has not started, so `min_hold` has nothing to count."""
    with contextlib.suppress(MutexError):
        guard.refund()
        guard.release()


def _digest(task_id: object) -> str:
    return hashlib.sha256(str(task_id).encode()).hexdigest()[:32]
