"""How a Celery task waits for a lock, in its worker or in the broker. Imports Celery lazily."""

from __future__ import annotations

import inspect
import math
import random
import re
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any, Callable, NoReturn, Optional, TypeVar

from .. import _log
from .._borrowed import celery as celery_internals
from .._keys import Key
from .._log import logger, rounded
from .._mutex.blocking_inner import leaving_young_server
from .._settings import seconds, waiting
from ..errors import BlockTimeExceedError, MutexError, MutexLockError, MutexPausedError, MutexUnavailableError
from ..mutex import RedisMutex

# The result of an acquisition: a guard of any kind, or the context manager of `atomic=`.
Held = TypeVar("Held")

# The share of its time limit that a delivery may spend waiting; the rest is for the body.
_WAIT_SHARE = 0.1
# The same at a young server, where a new process may need 3 s to learn that it need not wait.
_YOUNG_WAIT_SHARE = 0.75
# How often a process warns that an outage requeues the messages of one task.
_WARNING_INTERVAL_SECONDS = 60
# The header of a requeued message that holds its wait's id and the seconds waited so far.
_WAITED_HEADER = "redismutex_waited"
# A delayed message stays unacknowledged in a worker. This is below RabbitMQ's `consumer_timeout`
# and the `visibility_timeout` of Redis and SQS, after which the broker delivers it again.
_LONGEST_DELAY_SECONDS = 300.0
# The least and the greatest delay in an outage. They are whole, as quorum queues need.
_OUTAGE_DELAY_SECONDS = 2, 4
# The delay in a stop of locks, which has no known end.
_STOP_DELAY_SECONDS = 10.0
_BROKER_POLL_SECONDS = 1.0
# The delay in binary, which Celery puts before the routing key for RabbitMQ's quorum queues.
_DELAY_PREFIX = re.compile(r"^(?:[01]\.){28}")


def log_name(task: Any) -> str:
    """The task's name in the format of Celery's log."""
    return f"{task.name}[{task.request.id}]"


def is_redelivered(task: Any) -> bool:
    """Whether the broker gave this message to a worker before, which did not acknowledge it."""
    return bool((task.request.delivery_info or {}).get("redelivered"))


def was_requeued(task: Any) -> bool:
    """Whether this delivery has sent its message back to the broker. `Ignore` has other causes."""
    return bool(task.request.get("redismutex_requeued"))


def is_pause_or_stop(error: MutexError) -> bool:
    """Whether the server answers, but may grant no lock until a failover is over."""
    return isinstance(error, MutexPausedError) or _is_stop(error)


def _is_stop(error: MutexError) -> bool:
    return isinstance(error, MutexUnavailableError) and error._code == "STOPPED"


def acquire_unless_far_off(mutex: RedisMutex, acquire: Callable[..., Held]) -> Held:
    """Calls `acquire`, but raises at once if `min_hold` keeps the permits beyond `block_time`."""
    if mutex._mutex_inner.options.min_hold and mutex.blocking:
        try:
            return acquire(blocking=False)
        except MutexLockError as busy:
            if (busy.free_in or 0) > waiting(mutex.block_time):
                raise
    return acquire()


def retry_later(task: Any, error: MutexError) -> Any:
    """Calls `task.retry`, for `default_retry_delay` or for the rest of a failover pause."""
    options = {"countdown": error.retry_after} if isinstance(error, MutexPausedError) else {}
    # A decorator also accepts the `retry` method of an object that is no Celery task.
    if hasattr(task, "signature_from_request"):
        if _has_quorum_queues(task):
            options["countdown"] = math.ceil(options.get("countdown", task.default_retry_delay or 0))
        options.update(_kept_options(task))
    return task.retry(exc=error, **options)


def requeue_later(task: Any, error: MutexError, headers: dict[str, Any]) -> NoReturn:
    """Requeues a delivery for `default_retry_delay`, or until a permit is free if that is later,
    or for the rest of a failover pause, or for some seconds of a stop."""
    usual = task.default_retry_delay or 0
    free_in = getattr(error, "free_in", None) or 0
    if isinstance(error, MutexPausedError):
        least = error.retry_after
    elif _is_stop(error):
        least = _STOP_DELAY_SECONDS
    else:
        least = max(usual, free_in)
    # Not from `random` itself, which a task may have seeded alike in all workers.
    delay = least + random.SystemRandom().uniform(0, min(least, usual) / 2)
    if _has_quorum_queues(task):
        delay = max(math.ceil(least), int(delay))
    delay = min(delay, max(_LONGEST_DELAY_SECONDS, 1.5 * usual))
    _log_requeue(task, delay, error)
    _requeue(task, headers, delay)


def requeue_in_outage(task: Any, error: MutexError, headers: dict[str, Any], until: float) -> None:
    """Requeues a delivery for a few seconds. Returns only once the Unix time `until` has come."""
    from celery.exceptions import OperationalError

    if time.time() >= until:
        return
    delay = random.SystemRandom().randint(*_OUTAGE_DELAY_SECONDS)
    _log_requeue(task, delay, error)
    while time.time() < until:
        try:
            _requeue(task, headers, delay)
        except OperationalError:
            # The broker is often the server that restarts, and will not deliver the message again.
            time.sleep(_BROKER_POLL_SECONDS)


def _log_requeue(task: Any, delay: float, error: MutexError) -> None:
    """An outage requeues every message, some of them again and again. So only a few are warnings."""
    log = logger.info
    topic = task.name, type(error)
    warned_at = _log.state.requeue_warnings.get(topic, -math.inf)
    if isinstance(error, MutexUnavailableError) and _log.now() > warned_at + _WARNING_INTERVAL_SECONDS:
        _log.state.requeue_warnings[topic] = _log.now()
        log = logger.warning
    log("requeued %s for %s: %s", log_name(task), rounded(delay), str(error))


def _has_quorum_queues(task: Any) -> bool:
    """Whether Celery leaves delays to RabbitMQ, in whole seconds. It refuses a shorter delay."""
    return any((one.queue_arguments or {}).get("x-queue-type") == "quorum" for one in task.app.amqp.queues.values())


def _kept_options(task: Any) -> dict[str, Any]:
    """The options of the delivered message that Celery's `signature_from_request` loses."""
    from kombu.entity import Exchange, Queue

    options = {name: text for name in ("argsrepr", "kwargsrepr") if (text := task.request.get(name)) is not None}
    delivery = task.request.delivery_info or {}
    exchange = delivery.get("exchange")
    routing_key, was_delayed = _DELAY_PREFIX.subn("", delivery.get("routing_key") or "")
    if exchange and routing_key and _has_quorum_queues(task):
        # Celery routes a delayed message by its `queue` alone, which a delivery does not name. So
        # describe the route as a queue that is never declared.
        known = (one.exchange for queue in task.app.amqp.queues.values() for one in (queue, *queue.bindings))
        kind = (
            "topic" if was_delayed else next((one.type for one in known if one and one.name == exchange), "direct")
        )
        target = Exchange(exchange, kind)  # type: ignore[no-untyped-call]
        route = Queue(routing_key, target, routing_key, no_declare=True)  # type: ignore[no-untyped-call]
        options.update(queue=route, exchange=exchange, routing_key=routing_key)
    return options


def _requeue(task: Any, headers: dict[str, Any], delay: float = 0) -> NoReturn:
    """Sends the message again, with `headers` added, and ends this delivery. `Reject` would need
    `acks_late` and has no delay, and `retry` would use up an attempt."""
    from celery.exceptions import Ignore, OperationalError, Reject

    message = task.signature_from_request()
    # `send_task` replaces an empty `parent_id` by the running task's id, but headers override it.
    headers = {**(message.options.get("headers") or {}), **headers, "parent_id": task.request.parent_id}
    try:
        message.apply_async(headers=headers, countdown=delay, **_kept_options(task))
    except OperationalError as error:
        if task.acks_late:
            # The broker is down. A task that failed would be acknowledged when it is back.
            raise Reject(error, requeue=True) from error
        raise
    task.request.redismutex_requeued = True
    raise Ignore


def _time_limit(task: Any) -> float:
    hard, soft = task.request.timelimit or (None, None)
    return float(min(hard or task.time_limit or math.inf, soft or task.soft_time_limit or math.inf))


def short_young_wait(task: Any) -> AbstractContextManager[None]:
    """In the block, a long wait at a young server raises `MutexPausedError`, so that the task can
    be requeued. A hard time limit would kill it there, and Celery would acknowledge it."""
    return leaving_young_server(within=_time_limit(task) * _YOUNG_WAIT_SHARE)


@contextmanager
def time_limited_wait(task: Any, key: Key, headers: Callable[[], dict[str, Any]]) -> Iterator[Callable[[], float]]:
    """Yields a function that returns the seconds for which the delivery may still wait for `key`.
    When that time is up, the message is requeued with `headers()` and `Ignore` is raised."""
    from celery.exceptions import SoftTimeLimitExceeded

    deadline = time.monotonic() + _time_limit(task) * _WAIT_SHARE

    def requeue() -> NoReturn:
        logger.warning("requeued %s: its time limit is too short to wait for lock %r", log_name(task), key)
        _requeue(task, headers())

    def time_left() -> float:
        left = deadline - time.monotonic()
        if left <= 0:
            requeue()
        return left

    try:
        yield time_left
    except SoftTimeLimitExceeded:
        # A time limit from the worker's command line is not known here, so it may expire first.
        requeue()


def acquire_if_repeated(task: Any, mutex: RedisMutex, key: Any, acquire: Callable[..., Held]) -> Optional[Held]:
    """Waits out the lease of an earlier delivery if `task` was retried or redelivered. Returns the
    guard from `acquire`, and `None` for any other delivery."""
    request = task.request
    started = time.monotonic()
    wait_id = f"{request.id}:{request.retries}:{key!r}"
    requeued_id, _, waited = (request.get(_WAITED_HEADER) or "").rpartition(" ")
    if not is_redelivered(task):
        if requeued_id == wait_id:
            started -= float(waited)
        elif not request.retries:
            return None
    timeout = waiting(mutex.block_time if mutex.blocking else 0)
    deadline = started + max(timeout, seconds("expiry", mutex.expiry) + 1)
    with time_limited_wait(task, key, lambda: {_WAITED_HEADER: f"{wait_id} {time.monotonic() - started}"}) as left:
        while True:
            block_time = min(max(deadline - time.monotonic(), 0), left(), waiting(None))
            try:
                return acquire(mutex, key, blocking=True, block_time=block_time)
            except BlockTimeExceedError as error:
                # Retry until the deadline, unless this thread holds the lock (`MutexLockError`).
                if isinstance(error, MutexLockError) or time.monotonic() >= deadline:
                    raise


def task_of(function: Any) -> Any:
    """The running task if a worker has just called `function` as the task's body, else `None`."""
    task = celery_internals.running_task()
    if task is None or task.request.is_eager or task.request.called_directly:
        return None
    if inspect.unwrap(task.run) is not inspect.unwrap(function):
        return None
    # Only the first call counts: a recursive call must not requeue a body that has begun.
    called = vars(task.request).setdefault("_redismutex_called", [])
    if function in called:
        return None
    called.append(function)
    return task
