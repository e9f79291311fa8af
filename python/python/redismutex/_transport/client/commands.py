"""How requests are put to a client of redis-py's kind, and how its answers are read.

Everything is a generator that yields what is to be done, a function to be called or a number of
seconds to wait, and is sent the result: so the same words serve clients that block and clients that
are awaited. Must not know which of them it is."""

from __future__ import annotations

import re
from collections.abc import Generator
from functools import partial
from typing import Any, Callable, Optional, Protocol, Union

from ... import _core, _log
from ..._keys import Name
from ..._redis_py import overrides
from ..._types import HolderParts, NativeSettings
from ...errors import MutexConfigError
from .listener import Listener
from .waiters import Place, pool_of, ring

Todo = Union[Callable[[], Any], float]

# A waiter whose subscription takes longer polls instead.
_SUBSCRIBE_TIMEOUT_SECONDS = 1.0
_CLIENT_ERRORS = (
    "ConnectionError", "TimeoutError", "OSError",
    "RedisError", "ValkeyError", "RedisClusterException", "ValkeyClusterException",
)  # fmt: skip
# The code that begins a server's error; the clients make a class of it and cut it off.
_CODES = {
    "NoScriptError": "NOSCRIPT",
    "BusyLoadingError": "LOADING",
    "ReadOnlyError": "READONLY",
    "NoPermissionError": "NOPERM",
    "AuthenticationError": "NOAUTH",
    "AuthenticationWrongNumberOfArgsError": "NOAUTH",
    "OutOfMemoryError": "OOM",
    "ClusterDownError": "CLUSTERDOWN",
    "MasterDownError": "MASTERDOWN",
    "TryAgainError": "TRYAGAIN",
    "MovedError": "MOVED",
    "AskError": "ASK",
}


def _code(error: BaseException) -> Optional[str]:
    names = (cls.__name__ for cls in type(error).__mro__)
    return next((_CODES[name] for name in names if name in _CODES), None)


def _fault(error: Exception) -> Optional[_core.Fault]:
    """What an exception of a client means; `None`: it is not about the server."""
    # A pipeline repeats the command that failed, and with it the owner token.
    text = re.sub(r"(?s)^Command # \d+ \(.*\) of pipeline caused error: ", "", str(error))
    code = _code(error)
    if code is not None:
        return _core.Fault.of_server(f"{code} {text}")
    names = {cls.__name__ for cls in type(error).__mro__}
    if "InvalidResponse" in names:
        # The text quotes the bytes that did not parse. The client has closed the connection.
        return _core.Fault.unknown("the server's reply is not RESP")
    if "ResponseError" in names:
        # The clients cut off the code ERR, and leave those that they have no class for. Redis 6
        # names the place instead where a script met the error.
        has_code = re.match(r"[A-Z]+ |@user_script:", text)
        return _core.Fault.of_server(text if has_code else f"ERR {text}")
    if names.isdisjoint(_CLIENT_ERRORS) or "DataError" in names:
        return None
    # No server has refused anything, so this is no reason to do without scripts.
    return _core.Fault.unknown(f"{type(error).__name__}: {text}")


def _forget_frames(error: Exception) -> None:
    """redis-py before version 4 keeps its errors in a circle, and with them every caller's guard:
    thrown away, that would be given back at the next garbage collection only."""
    error.__traceback__ = None


class Operation(Protocol):
    """Something that takes requests to a server."""

    def step(self) -> Any: ...
    def answered(self, reply: Any) -> None: ...


# What ends with the lock.
Wanted = Union[_core.Acquisition, _core.Once]


class Dialect:
    """How to talk to one client's server."""

    def __init__(self, client: Any) -> None:
        self.client: Any = client
        self._is_mocked = overrides.is_mocked(client)
        self._replaced = frozenset() if self._is_mocked else overrides.replaced(client)
        # A test that answers for SET does not answer for scripts.
        self._known = _core.Dialect(not (self._is_mocked or self._replaced))
        #: Whether a connection made from the client's pool reaches the server of its commands.
        self.can_subscribe: bool = overrides.is_plain(client)
        if self._replaced:
            _log.once(pool_of(client), "the client's set was replaced: waiters have no order and get no fence")

    @property
    def has_queue(self) -> bool:
        """Whether the server has one, as far as is known."""
        return self._known.has_queue

    def ask(self, request: _core.Request, is_heard: bool = True) -> Generator[Todo, Any, _core.Exchange]:
        """Runs a request; returns what knows the reply. `is_heard`: whether anybody hears of an
        exception that is not about the server."""
        exchange, was_refused = _core.Exchange(self._known, request), False
        while (task := exchange.step()) is not None:
            try:
                if was_refused:
                    # What stands in for SET has the last word: there may be no server behind it.
                    reply: Any = 0 if isinstance(task, _core.Change) else -1
                elif isinstance(task, _core.Run):
                    reply = yield partial(self._run, task)
                elif isinstance(task, _core.Change):
                    reply = yield from self._change(task)
                else:
                    reply = yield partial(self._send, task)
                    if task[0] == b"SET":
                        # A mock answers with another one.
                        reply = bool(reply)
                        was_refused = not reply and bool(self._replaced)
            except Exception as error:
                reply = _fault(error)
                if reply is None:
                    if is_heard:
                        raise
                    reply = _core.Fault.unknown(f"{type(error).__name__}: {error}")
                _forget_frames(error)
            exchange.answered(reply)
        if warning := self._known.take_warning():
            # The server's words may name the key, and would then be logged for each one.
            cost = warning.partition(":")[0]
            _log.once(pool_of(self.client), f"the server refuses some commands: {warning}", topic=cost)
        return exchange

    def _run(self, script: _core.Run) -> Any:
        words = [len(script.keys), *script.keys, *script.args]
        if script.source is None:
            return self.client.evalsha(script.digest, *words)
        # What an inspection finds may be no text, and a client that decodes replies would stop half
        # way through it.
        return self.client.execute_command("EVAL", script.source, *words, NEVER_DECODE=True)

    def _send(self, words: list[bytes]) -> Any:
        client, (command, key, *more) = self.client, words
        if command == b"SET":
            token, _, expiry, _ = more
            if self._replaced and int(expiry) % 1000 == 0:
                # The arguments of 1.0.0, for which the replacement may have been written.
                return client.set(_text(key), _text(token), nx=True, ex=int(expiry) // 1000)
            return client.set(key, token, px=int(expiry), nx=True)
        if command == b"GET":
            return client.get(_text(key) if self._replaced else key)
        # What a mock answers for SET it need not answer for others.
        return -1 if self._is_mocked else client.pttl(key)

    def _change(self, change: _core.Change) -> Generator[Todo, Any, int]:
        if self._is_mocked:
            # There may be no server, or one that knows nothing of what the mock has granted.
            if change.words[0] != b"DEL":
                return 0
            yield partial(self.client.delete, change.lock)
            return 1
        if self._replaced - {"set"}:
            return (yield from self._change_by_replacements(change))
        pipe = self.client.pipeline(transaction=True)
        try:
            while True:
                yield lambda: pipe.watch(change.lock)
                try:
                    holder = yield lambda: pipe.get(change.lock)
                except UnicodeDecodeError:
                    return 0
                if (holder.encode() if isinstance(holder, str) else holder) != change.token:
                    return 0
                lasts = change.unless_lasting
                if lasts is not None and (yield lambda: pipe.pttl(change.lock)) >= lasts:
                    return 1
                pipe.multi()
                pipe.execute_command(*change.words)
                try:
                    return 1 if (yield pipe.execute)[0] else 0
                except Exception as error:
                    if type(error).__name__ != "WatchError":
                        raise
        finally:
            yield pipe.reset

    def _change_by_replacements(self, change: _core.Change) -> Generator[Todo, Any, int]:
        """GET, then the change, as 1.0.0 did: a transaction would bypass the replaced methods."""
        key = _text(change.lock)
        holder = yield partial(self.client.get, key)
        if holder not in (change.token, _text(change.token)):
            return 0
        if change.words[0] == b"DEL":
            yield partial(self.client.delete, key)
            return 1
        lasts = change.unless_lasting
        if lasts is not None and (yield partial(self.client.pttl, key)) >= lasts:
            return 1
        return 1 if (yield partial(self.client.execute_command, *change.words)) else 0


def _text(word: bytes) -> Union[str, bytes]:
    """`word` as a str, if no client's encoding can change it."""
    return word.decode() if word.isascii() else word


def run(dialect: Dialect, operation: Operation, is_heard: bool = True) -> Generator[Todo, Any, Any]:
    """Does what `operation` says until it is over; returns what came of it. `is_heard`: as in
    `Dialect.ask`."""
    while True:
        step = operation.step()
        if isinstance(step, _core.Done):
            return step.value
        if isinstance(step, float):
            yield step
        else:
            operation.answered((yield from dialect.ask(step, is_heard)))


def acquire(
    dialect: Dialect, wanted: Wanted, place: Place, settings: NativeSettings, listener: Optional[Listener] = None
) -> Generator[Todo, Any, Any]:
    """Acquires, and returns what `wanted` is done with. Without a `listener` the waiter polls."""
    pause = min(settings["delay"], settings["block_time"])
    if pause:
        is_behind = place.others_wait()
        # Before the first request: a message or a release may come before its reply.
        place.join()
        if is_behind and not dialect.has_queue:
            # Without the server's queue, only the line of this process keeps an order.
            yield partial(place.wait, pause)
    is_deferred = False
    if listener is not None and isinstance(wanted, _core.Acquisition):
        # A lock that is never busy costs no subscription.
        is_deferred = not listener.use()
        if is_deferred:
            wanted.defer_queue()
        else:
            wanted.join_queue(listener.channel)
    while True:
        step = wanted.step(True)
        if isinstance(step, _core.Done):
            return step.value
        if not isinstance(step, float):
            reply = yield from dialect.ask(step)
            if not dialect.has_queue and isinstance(wanted, _core.Acquisition):
                wanted.without_scripts()
                listener = None
            wanted.answered(reply)
            continue
        place.join()
        if is_deferred and listener is not None and isinstance(wanted, _core.Acquisition):
            is_deferred = False
            listener = yield from _subscribe(dialect, listener, place, settings["block_time"])
            wanted.join_queue(None if listener is None else listener.channel)
        elif listener is not None and not listener.is_subscribed and pause < step:
            # No message can come until the listener has reconnected.
            yield partial(place.wait, pause)
            wanted.look()
        elif (yield partial(place.wait, step)):
            wanted.look()


def _subscribe(
    dialect: Dialect, listener: Listener, place: Place, block_time: float
) -> Generator[Todo, Any, Optional[Listener]]:
    """Returns `listener` once its subscription stands; `None` if that fails or takes too long."""
    until = _log.now() + min(_SUBSCRIBE_TIMEOUT_SECONDS, block_time / 2)
    listener.start(dialect.client)
    while listener.is_connecting and (left := until - _log.now()) > 0:
        yield partial(place.wait, left)
    return listener if listener.use() else None


def holder(dialect: Dialect, key: Name) -> Generator[Todo, Any, Optional[HolderParts]]:
    try:
        return _core.inspected(key, (yield from dialect.ask(_core.inspect(key))))
    except UnicodeDecodeError:
        raise _no_text(key) from None


def release_by_force(dialect: Dialect, key: Name) -> Generator[Todo, Any, bool]:
    try:
        return bool((yield from run(dialect, _core.ForcedRelease(key))))
    except UnicodeDecodeError:
        raise _no_text(key) from None
    finally:
        ring(dialect.client, key)


def _no_text(key: Name) -> MutexConfigError:
    return MutexConfigError(f"{key!r} is not a lock, because its value is not text: delete it with DEL", key)
