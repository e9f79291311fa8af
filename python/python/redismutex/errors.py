"""The exceptions, grouped by what the caller can do about them. All derive from `MutexError`."""

from __future__ import annotations

from functools import cache
from typing import Any, Optional, Union

from . import _core
from ._interpreter import once_per_interpreter

__all__ = [
    "BlockTimeExceedError",
    "LockLost",
    "MutexConfigError",
    "MutexError",
    "MutexLockError",
    "MutexPausedError",
    "MutexUnavailableError",
    "MutexUnlockError",
]

Key = Union[str, bytes, int]

_CLIENT_MODULES = ("redis.exceptions", "valkey.exceptions")


@once_per_interpreter
class MutexError(Exception):
    """The base class of all errors. Each argument of an error, except for `message`, is also its
    attribute.

    Args:
        message: The text of the error. The default is empty.
        key: The key of the affected lock, or by default `None`.
    """

    key: Optional[Key]
    # The message without the key and the operation, for a loss or a fault of the server.
    _cause: Optional[str] = None

    def __init__(self, message: str = "", key: Optional[Key] = None) -> None:
        super().__init__(message)
        self.key = key

    def __reduce__(self) -> tuple[Any, ...]:
        # Keeps `key` and the fields of subclasses when a task queue pickles the error.
        return type(self), (str(self), self.key), vars(self)


@once_per_interpreter
class _BusyError(MutexError):
    """The base class of `MutexLockError` and `BlockTimeExceedError`."""

    holder: Optional[str]
    held_for: Optional[float]
    waiting: Optional[int]
    free_in: Optional[float]

    def __init__(
        self,
        message: str = "",
        key: Optional[Key] = None,
        holder: Optional[str] = None,
        held_for: Optional[float] = None,
        waiting: Optional[int] = None,
        free_in: Optional[float] = None,
    ) -> None:
        """The details describe the lock just after the last attempt. Each is `None` if it is
        unknown, which is also its default.

        Args:
            message: The text of the error. The default is empty.
            key: The key of the affected lock, or by default `None`.
            holder: The holder's label.
            held_for: The seconds since the holder got the lock.
            waiting: The number of other waiters.
            free_in: With `min_hold`, the seconds until enough permits are free, at most `min_hold`.
                A holder that is still working, or another caller, may make the wait longer.
        """
        super().__init__(message, key)
        self.holder = holder
        self.held_for = held_for
        self.waiting = waiting
        self.free_in = free_in


@once_per_interpreter
class MutexLockError(_BusyError):
    """The lock was not acquired: it is busy and `blocking` is off, or the caller holds it
    already."""


@once_per_interpreter
class MutexUnlockError(MutexError):
    """The release failed: no lock was held, or the lock was lost."""


@once_per_interpreter
class LockLost(MutexUnlockError):
    """The lease ended or the lock was taken away. Work done since then was not protected."""

    # Whether the lease ran out, as opposed to a reply in time that showed the lock to be gone.
    _has_run_out = False


@once_per_interpreter
class BlockTimeExceedError(_BusyError, TimeoutError):
    """The lock stayed busy for all of `block_time`. Retry later, or wait longer.

    The message tells one long hold from a long queue, if the server knows when it last granted the
    lock. It also names the locks that your own transaction holds until its commit, since they can
    cause a deadlock. The error is also a `TimeoutError`.

    **When the message tells less.**

    - To tell a long hold from a long queue, the client asks the server when the holder got the
      lock. If it cannot find out, the error says only "was still busy". That happens in a quorum,
      and on a server that forbids scripts. It also happens if the lock was released just after the
      wait, or if the server did not answer.
    - "Changed hands" can hide a long hold that ended just before the wait did, because the error
      looks only at the latest holder.
    - One holder of a semaphore or a read lock can hang while the others come and go. The error then
      says "changed hands". It also names the oldest holder, so check how long that one has held it.
    - A caller can time out although a permit is free, if a client that wants the whole lock is
      ahead of it in the queue. The error then names a holder, but `inspect` shows that waiter too.
    - "A computation was running" comes from `get_or_compute`. Another caller's computation is slow,
      or keeps failing. Mend it, or raise `block_time`.
    - "That is this process" can be missing if the holder has a label of its own, uses the other
      transport or is a `Lock` outside a `with` block, or among thousands of locks and waits.
    """

    # The core's message for a caller that did not wait.
    _without_wait = ""
    # Whether the message names the locks that the caller's transaction holds.
    _names_held_locks = False


@once_per_interpreter
class MutexUnavailableError(MutexError, ConnectionError):
    """The server was unreachable or did not execute the request. The lock's state is unknown.

    It is also a `ConnectionError`."""

    # The first word of the server's error, if the server refused the request.
    _code: Optional[str] = None
    # Whether the server said nothing until a time limit ended.
    _is_timeout = False
    # Whether `on_unavailable="run"` applies, which it does not to a wrong password or certificate.
    _allows_running = False
    # Whether TLS has failed over a certificate that the client's TLS library may accept.
    _is_rejected_certificate = False
    # Whether the call would have gone on with a longer `block_time`.
    _has_used_block_time = False
    # Whether the pause is only the wait at a server that has just started.
    _is_young_wait = False


@once_per_interpreter
class MutexPausedError(MutexUnavailableError):
    """The server is in a failover pause: after a failover or a restart, it grants no new lock for
    a while. The lock may be free, so this is never reported as a busy lock. The error of a `Lock`
    is also the `LockError` of redis-py and valkey-py.

    Args:
        message: The text of the error. The default is empty.
        key: The key of the affected lock, or by default `None`.
        retry_after: The rest of the pause for this lock, in seconds, or by default 0. Other keys
            may open sooner or later. The pause ends sooner if an operator ends it, or if a client
            proves that the server has forgotten no lock.
    """

    retry_after: float
    _allows_running = True

    def __init__(self, message: str = "", key: Optional[Key] = None, retry_after: float = 0.0) -> None:
        super().__init__(message, key)
        self.retry_after = retry_after


@once_per_interpreter
class MutexConfigError(MutexError, ValueError):
    """Settings, the URL, the key or permissions are invalid: a retry does not help.

    It is also a `ValueError`."""

    # The first word of the server's error, if the server denied the request.
    _code: Optional[str] = None


@cache
def _extended(base: type[MutexError], *also: type[Exception]) -> Any:
    """A subclass of `base` that also derives from the clients' errors in `also`."""

    def reduce(self: MutexError) -> tuple[Any, ...]:
        if isinstance(self, MutexPausedError):
            build = _paused_lock if isinstance(self, tuple(_client_errors("LockError"))) else _paused
            return build, (str(self), self.key, self.retry_after)
        if isinstance(self, MutexConfigError):
            return _refused, (str(self), self.key, self._code)
        if isinstance(self, tuple(_client_errors("TimeoutError"))):
            return _unavailable, (str(self), self.key), {"_is_timeout": True}
        return _lost_in_outage if isinstance(self, LockLost) else _unavailable, (str(self), self.key)

    def set_state(self: MutexError, state: dict[str, Any]) -> None:
        vars(self).update(state)
        _add_timeout_error(self)

    def init(self: MutexError, message: str, *details: Any, **named: Any) -> None:
        base.__init__(self, message, *details, **named)
        # The built-in base does not call `super().__init__`, so initialize each client's error.
        for one in also:
            one.__init__(self, message)

    names = {
        "__module__": __name__,
        "__doc__": base.__doc__,
        "__init__": init,
        "__reduce__": reduce,
        "__setstate__": set_state,
        "__repr__": BaseException.__repr__,
    }
    return type(base.__name__, (base, *also), names)


def _client_errors(name: str = "ConnectionError") -> list[Any]:
    """The class `name` of each imported client library. Programs for 1.0.0 catch the default.

    The search does not use `sys.modules`, which may have dropped a library that is still in use."""
    found = _client_subclasses(Exception)
    for one in found:
        found.extend(_client_subclasses(one))
    named = dict.fromkeys(one for one in found if one.__name__ == name)
    # A subclass may pose as its base, as RPyC's does for an error from another process.
    return [one for one in named if not any(base is not one and issubclass(one, base) for base in named)]


def _client_subclasses(base: type[Exception]) -> list[type[Exception]]:
    # A class that `type` has made may lack a module.
    return [one for one in base.__subclasses__() if getattr(one, "__module__", None) in _CLIENT_MODULES]


@once_per_interpreter
def _unavailable(message: str, key: Optional[Key]) -> MutexUnavailableError:
    """Builds a `MutexUnavailableError` that is also each of `_client_errors`."""
    error: MutexUnavailableError = _extended(MutexUnavailableError, *_client_errors())(message, key)
    return error


def _add_timeout_error(error: MutexError) -> None:
    """Makes the error of a silent server an instance of each client's `TimeoutError` too."""
    if isinstance(error, MutexUnavailableError) and error._is_timeout:
        error.__class__ = _extended(MutexUnavailableError, *_client_errors(), *_client_errors("TimeoutError"))


@once_per_interpreter
def _lost_in_outage(message: str, key: Optional[Key]) -> LockLost:
    """Builds a `LockLost` that the handlers of `_unavailable` catch too."""
    error: LockLost = _extended(LockLost, MutexUnavailableError, *_client_errors())(message)
    error.key = key
    return error


@once_per_interpreter
def _paused(message: str, key: Optional[Key], retry_after: float) -> MutexPausedError:
    """Builds a `MutexPausedError` that is also each of `_client_errors`."""
    error: MutexPausedError = _extended(MutexPausedError, *_client_errors())(message, key, retry_after)
    return error


@once_per_interpreter
def _paused_lock(message: str, key: Optional[Key], retry_after: float) -> MutexPausedError:
    """Like `_paused`, and also each client's `LockError`, whose handlers retry a `Lock` too."""
    # In the other order, redis-py's `ConnectionError` would pass `LockError` an unknown keyword.
    kind = _extended(MutexPausedError, *_client_errors("LockError"), *_client_errors())
    error: MutexPausedError = kind(message, key, retry_after)
    vars(error)["lock_name"] = key
    return error


def _denial_class(code: Optional[str]) -> str:
    """The name of the class that redis-py raises for the server's `code`."""
    fault = _core.Fault.of_server(code or "")
    if fault.is_refused_login():
        return "AuthenticationError"
    return "NoPermissionError" if fault.is_acl_denial() else "ResponseError"


@once_per_interpreter
def _refused(message: str, key: Optional[Key], code: Optional[str]) -> MutexConfigError:
    """Builds a `MutexConfigError` that is also what redis-py raises for the server's `code`."""
    also = _client_errors(_denial_class(code))
    error: MutexConfigError = _extended(MutexConfigError, *also)(message, key)
    error._code = code
    return error


@once_per_interpreter
class _SelfWaitError(MutexLockError, BlockTimeExceedError):
    """The caller would wait for a lock that it already holds. Also a `BlockTimeExceedError`, so
    that handlers of that error catch it."""

    def __reduce__(self) -> tuple[Any, ...]:
        # pickle would look the class up by its name, and find the base class.
        return (_self_wait, *super().__reduce__()[1:])


# Tracebacks and task results show the name by which a program can catch the error.
_SelfWaitError.__name__ = _SelfWaitError.__qualname__ = MutexLockError.__name__


@once_per_interpreter
def _self_wait(*arguments: Any) -> MutexLockError:
    return _SelfWaitError(*arguments)


@once_per_interpreter
class _ForkError(MutexError):
    """Internal: a forked child used a connection of its parent."""
