"""Wakes the waiters of a blocking client when the server hands them the lock.

A message only makes a waiter send another request, whose reply proves the lease. So a lost or
garbled message costs time, never safety.
"""

from __future__ import annotations

import contextlib
import os
import threading
import weakref
from functools import partial
from typing import Any, Optional

from ... import _log
from ..._runtime.threads import ProcessLocal, after_fork_in_child, sleep, start
from .faults import fault_of
from .waiters import wait_queues

# An unused subscription is closed after this time, since a program may make a client per request.
_IDLE_SECONDS = 5.0
_READ_TIMEOUT_SECONDS = 1.0
_RECONNECT_SECONDS = 0.25


class PushListener:
    """The subscription of one connection pool, read by a thread or greenlet while it is in use."""

    def __init__(self) -> None:
        self.channel = f"redismutex:{os.urandom(8).hex()}"
        #: Whether the server has confirmed the subscription.
        self.is_subscribed = False
        #: Whether the first attempt to subscribe is still running.
        self.is_connecting = False
        #: Whether the server has refused `SUBSCRIBE`.
        self.is_refused = False
        self._is_running = False
        self._used_at = 0.0
        self._process = os.getpid()
        self._connection: Any = None
        # Reentrant, because a signal handler may acquire a lock while its thread holds this one.
        self._lock = threading.RLock()

    def use(self) -> bool:
        """Resets the idle timer and returns whether the subscription is active."""
        with self._lock:
            self._used_at = _log.now()
            return self.is_subscribed

    def start(self, client: Any) -> None:
        """Subscribes in the background, and wakes the client's waiters on success or failure."""
        if not self._is_running:
            self.is_connecting = True
            try:
                start(partial(self._run, client), "redismutex-listener")
            except RuntimeError:
                # No thread can be started: the waiter polls.
                self.is_connecting = False

    def _run(self, client: Any) -> None:
        # Set `_is_running` here, not in `start`, where a signal handler could raise between setting
        # the flag and starting the thread.
        with self._lock:
            if self._is_running:
                self.is_connecting &= not self.is_subscribed
                return
            self._is_running = True
        pool = client.connection_pool
        while True:
            try:
                self._listen(client)
                return
            except Exception as error:
                if _is_permanent(error):
                    self.is_refused = True
                    _log.once(pool, "waiters poll, because the server refuses SUBSCRIBE")
            self._set_subscribed(pool, False)
            if self._stop_if_idle(pool, 0.0):
                return
            sleep(_RECONNECT_SECONDS)

    def _listen(self, client: Any) -> None:
        """Reads messages until the listener is idle. Any error closes the connection."""
        pool = client.connection_pool
        channel = self.channel.encode()
        # A waiter may need the pool's last connection, so open a separate one. It must not decode
        # replies, because keys may be binary.
        connection = pool.connection_class(**{**pool.connection_kwargs, "decode_responses": False})
        self._connection = connection
        try:
            pubsub = client.pubsub()
            pubsub.connection_pool = _SingleConnection(connection)
            pubsub.subscribe(channel)
            while not self._stop_if_idle(pool, _IDLE_SECONDS):
                message = pubsub.get_message(timeout=_READ_TIMEOUT_SECONDS)
                if message is None or message["channel"] != channel:
                    continue
                if message["type"] == "subscribe":
                    # The server also confirms after an automatic reconnect. All waiters then retry,
                    # in case a message was lost.
                    self._set_subscribed(pool, True)
                elif message["type"] == "message":
                    # The message is: <id> <time> <fence> <expiry> <length of token> <token><key>
                    *_, length, rest = message["data"].split(b" ", 5)
                    wait_queues().wake_waiter((id(pool), rest[int(length) :]), rest[: int(length)])
        finally:
            if self._connection is connection:
                self._connection = None
            with contextlib.suppress(Exception):
                connection.disconnect()

    def _set_subscribed(self, pool: Any, is_subscribed: bool) -> None:
        changed = is_subscribed or self.is_subscribed or self.is_connecting
        self.is_subscribed, self.is_connecting = is_subscribed, False
        if changed:
            wait_queues().wake_pool(id(pool))

    def _stop_if_idle(self, pool: Any, idle_seconds: float) -> bool:
        if self._process != os.getpid():
            # This is a forked child, in which the parent's greenlet survived and must stop.
            return True
        with self._lock:
            is_idle = _log.now() - self._used_at >= idle_seconds and not wait_queues().has_pool(id(pool))
            if is_idle or self.is_refused:
                self._is_running = self.is_subscribed = False
            return not self._is_running


class _SingleConnection:
    """A stand-in pool that gives a `PubSub` one dedicated connection."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection

    def get_connection(self, *_: Any, **__: Any) -> Any:
        self._connection.connect()
        return self._connection

    def release(self, _: Any) -> None:
        """Does nothing, because `PushListener` closes the connection."""


def _is_permanent(error: Exception) -> bool:
    fault = fault_of(error)
    return fault is not None and fault.is_command_refusal()


def _begin_process() -> weakref.WeakKeyDictionary[Any, PushListener]:
    _close_inherited_sockets()
    return weakref.WeakKeyDictionary()


_listeners = ProcessLocal(_begin_process)
# Not a `WeakSet`, which cannot be listed while another thread adds to it.
_all: weakref.WeakValueDictionary[int, PushListener] = weakref.WeakValueDictionary()


def listener_of(client: Any) -> Optional[PushListener]:
    """The listener of the client's pool; `None` if the server has refused it."""
    listener = _listeners().get(client.connection_pool)
    if listener is None:
        listener = _listeners().setdefault(client.connection_pool, PushListener())
        _all[id(listener)] = listener
    return None if listener.is_refused else listener


def _close_inherited_sockets() -> None:
    """Closes the inherited sockets, which would keep a dead parent's waiters in the queue. The
    parent is unaffected: redis-py calls `shutdown` only in the process that opened a socket."""
    for listener in [one for reference in _all.valuerefs() if (one := reference())]:
        if listener._process != os.getpid() and listener._connection is not None:
            with contextlib.suppress(Exception):
                listener._connection.disconnect()


after_fork_in_child(_close_inherited_sockets)
