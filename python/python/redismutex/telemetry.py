"""OpenTelemetry metrics for locks: wait times, hold times and counts.

    from redismutex import telemetry

    telemetry.measure()

Requires the package `opentelemetry-api`.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Coroutine, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Callable, Generic, Optional, TypeVar, Union

from opentelemetry.metrics import Histogram, Meter, MeterProvider, get_meter

from . import __version__, _log
from ._calls import NO_GRANT, Adopt
from ._runtime.scheduler import pending_releases
from ._types import MeasuredGrant
from .errors import BlockTimeExceedError, LockLost, MutexConfigError, MutexUnavailableError

if TYPE_CHECKING:
    from ._types import AnyGrant, TimedGrant

__all__ = ["measure"]

Attributes = dict[str, str]
_G = TypeVar("_G", bound="Union[AnyGrant, TimedGrant]")

# The SDK never drops a time series, so labels beyond this number are counted as "others".
_MAX_LABELS = 256
# In seconds, from a round trip to a long job. The SDK's default buckets assume milliseconds.
_BUCKETS = (
    *(0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5),
    *(1, 2.5, 5, 10, 30, 60, 300, 900, 3600, 21600),
)


def _histogram(meter: Meter, name: str, description: str) -> Histogram:
    try:
        return meter.create_histogram(name, "s", description, explicit_bucket_boundaries_advisory=_BUCKETS)
    except TypeError:
        _log.logger.warning("%s has coarse buckets: upgrade opentelemetry-api and opentelemetry-sdk", name)
        return meter.create_histogram(name, "s", description)


def _without_task_id(label: str) -> str:
    """Strips the `[id]` that `MutexTask` appends to its label; `[None]` in a direct call."""
    task = getattr(sys.modules.get("celery"), "current_task", None)
    if task:
        label = label.removesuffix(f"[{task.request.id}]")
    return label.removesuffix("[None]")


class _Instruments:
    """The metrics, which have the same Prometheus names as those of the Rust library."""

    def __init__(self, provider: Optional[MeterProvider]) -> None:
        meter = get_meter("redismutex", __version__, provider)
        self.waiting = meter.create_up_down_counter("redismutex.waiting", description="acquisitions in progress")
        self.held = meter.create_up_down_counter("redismutex.held", description="locks held")
        self.wait = _histogram(meter, "redismutex.wait", "how long an acquisition took, whatever its outcome")
        self.hold = _histogram(meter, "redismutex.hold", "how long a lock was held")
        self.lost = meter.create_counter("redismutex.lost", description="locks that were lost while they were held")
        self.acquired = meter.create_counter("redismutex.acquired", description="locks acquired")
        self.busy = meter.create_counter("redismutex.busy", description="acquisitions that found the lock held")
        self.unavailable = meter.create_counter(
            "redismutex.unavailable", description="acquisitions that found the server unavailable"
        )
        self.skipped = meter.create_counter("redismutex.ran_without_lock", description="calls that had no lock")
        self._labels: set[str] = set()

    def count_skip(self, label: str) -> None:
        self.skipped.add(1, self._attributes(label))

    def _attributes(self, label: str) -> Attributes:
        label = _without_task_id(label)
        if len(self._labels) < _MAX_LABELS:
            self._labels.add(label)
        return {"label": label if label in self._labels else "others"}

    def _measured(self, attributes: Attributes, outcome: Any) -> Any:
        if outcome is None:
            self.busy.add(1, attributes)
        if isinstance(outcome, list):
            return [_MeasuredGrant(grant, self, attributes) for grant in outcome]
        return outcome if isinstance(outcome, NO_GRANT) else _MeasuredGrant(outcome, self, attributes)

    def record_hold(self, attributes: Attributes, seconds: float, is_lost: bool) -> None:
        self.hold.record(seconds, attributes)
        if is_lost:
            self.lost.add(1, attributes)
        self.held.add(-1, attributes)

    @contextmanager
    def acquisition(self, label: str, call: object) -> Iterator[Callable[[Any], Any]]:
        attributes = self._attributes(label)
        since = _log.now()
        if isinstance(call, Adopt):
            # An adoption never waits.
            yield partial(self._measured, attributes)
            return
        self.waiting.add(1, attributes)
        try:
            yield partial(self._measured, attributes)
        except BlockTimeExceedError:
            self.busy.add(1, attributes)
            raise
        except MutexUnavailableError:
            self.unavailable.add(1, attributes)
            raise
        except MutexConfigError as error:
            # No other metric shows that the server denies this user. Rust counts it here too.
            if error._code is not None:
                self.unavailable.add(1, attributes)
            raise
        finally:
            self.waiting.add(-1, attributes)
            self.wait.record(_log.now() - since, attributes)


class _MeasuredGrant(MeasuredGrant, Generic[_G]):
    """Wraps a grant to record its end, whether it is released, leaked or dropped."""

    unmeasured: _G

    def __init__(self, grant: _G, to: _Instruments, attributes: Attributes) -> None:
        self.unmeasured = grant
        self._to = to
        self._attributes = attributes
        self._since: Optional[float] = _log.now()
        to.acquired.add(1, attributes)
        to.held.add(1, attributes)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.unmeasured, name)

    def release(self) -> Any:
        """For asyncio, returns a coroutine, and the hold ends when that completes."""
        with ExitStack() as ending:
            ending.enter_context(self._released())
            released = self.unmeasured.release()
            return _awaited(released, ending.pop_all()) if inspect.iscoroutine(released) else released

    @contextmanager
    def _released(self) -> Iterator[None]:
        is_lost = self.unmeasured.is_lost()
        try:
            yield
        except LockLost:
            is_lost = True
            raise
        finally:
            self.end(is_lost)

    def leak(self) -> None:
        self._end_in_background()
        self.unmeasured.leak()

    def give_back(self) -> None:
        self.unmeasured.give_back()
        self._end_in_background()

    def set_timed(self: _MeasuredGrant[TimedGrant], in_block: bool) -> None:
        # A timed `Lock` may expire by design or be released elsewhere, so its end is unknown.
        self.end(self.unmeasured.is_lost())
        self.unmeasured.set_timed(in_block)

    def end(self, is_lost: bool) -> None:
        since, self._since = self._since, None
        if since is not None:
            self._to.record_hold(self._attributes, _log.now() - since, is_lost)

    def _end_in_background(self) -> None:
        """For calls from a finalizer, which may run while its thread holds a lock of the SDK."""
        since, self._since = self._since, None
        if since is not None:
            record = partial(self._to.record_hold, self._attributes, _log.now() - since, self.unmeasured.is_lost())
            pending_releases().add(0.0, record)

    def __del__(self) -> None:
        self._end_in_background()


async def _awaited(released: Coroutine[Any, Any, Any], ending: ExitStack) -> Any:
    with ending:
        return await released


def measure(meter_provider: Optional[MeterProvider] = None) -> None:
    """Measures every lock that this process acquires from now on. Call it once at startup.

    Each metric has the attribute `label`, from the `label` of the mutex. Use few distinct labels,
    because each creates a series; labels beyond the first 256 are counted as "others".

    Args:
        meter_provider: The OpenTelemetry provider that receives the metrics. The default is the
            global one.
    """
    instruments = _Instruments(meter_provider)
    _log.meter = instruments.acquisition
    _log.count_skip = instruments.count_skip
