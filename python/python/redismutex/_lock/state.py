"""What all operations of a `Lock` read: its token, its hold, its key, its client and its errors."""

from __future__ import annotations

from functools import partial
from typing import Any, Optional, Union

from .. import _calls
from .._keys import Name
from .._mutex.inner import MutexInner
from .._redis_py import errors_of, is_async_client, is_client, library_of
from .._runtime.steps import Action
from .._settings import WHOLE_LOCK
from .._types import NewLease, OwnRelease
from ..errors import MutexConfigError
from . import hooks
from .hold import LEAKED, Hold
from .plan import timeout_of
from .protocols import AnyLock, Token


def inner_mutex(lock: AnyLock) -> MutexInner:
    """The steps of a free lock read it directly, to save the call."""
    return lock._redismutex_mutex._mutex_inner


def local_token(lock: AnyLock) -> Optional[Token]:
    """`local.token`, which is unset in a thread that has not acquired. The fast path of
    `release` reads it directly, to save the call."""
    return getattr(lock.local, "token", None)


def last_hold(lock: AnyLock) -> Hold:
    stored: Union[Hold, tuple[Any, ...]] = getattr(lock.local, "grant", ())
    if isinstance(stored, Hold):
        return stored
    hold = Hold(*stored)
    if hold.token:
        hold.mode = LEAKED
        lock.local.grant = hold
    return hold


def own_hold(lock: AnyLock, token: Optional[Token]) -> Optional[Hold]:
    """The acquisition for which this object has drawn `token`."""
    hold = last_hold(lock)
    return hold if token and hold.token == token else None


def is_releasing(lock: AnyLock, token: Token) -> bool:
    """Whether the background may free the lock at any moment."""
    own = own_hold(lock, token)
    return own is not None and own.is_releasing


def guard_place(lock: AnyLock) -> object:
    """Equal for as long as a request by token would go where the guard of this call sends it."""
    mutex = lock._redismutex_mutex._mutex_inner
    server = mutex.binding.server
    # A proxy or a key mapping may differ from call to call, for example by tenant.
    varies = server is not None and (server["proxy"] is not None or server["names"] is not None)
    key = mutex.lock_id(key_of(lock)) if varies else lock.name
    return mutex.given_client, key, lock._redismutex_guard_home() if mutex.is_async else None


def lease_request(lock: AnyLock, token: bytes, expiry: Optional[float]) -> Action:
    own = own_hold(lock, token)
    return write_request(lock, NewLease(token.decode(), expiry), None if own is None else own.fence)


def write_request(lock: AnyLock, change: Union[NewLease, OwnRelease], fence: Optional[int]) -> Action:
    mutex = inner_mutex(lock)
    return partial(mutex.call, _calls.Write(mutex.prefixed_name(lock.name), change, _calls.RETRY_SECONDS, fence))


def key_of(lock: AnyLock) -> Name:
    return inner_mutex(lock).prefixed_name(lock.name)


def checked_timeout(lock: AnyLock) -> Optional[float]:
    return timeout_of(inner_mutex(lock).options, lock.timeout)


def token_for(lock: AnyLock, action: str) -> bytes:
    token = local_token(lock)
    if token is None:
        raise lock_error(lock, f"Cannot {action} an unlocked lock")
    return token_bytes(token)


def fits_plain_lock(lock: AnyLock) -> bool:
    """Whether the client's own lock could stand in for this one."""
    client = client_of(lock)
    mutex = inner_mutex(lock)
    fits = is_client(client) and is_async_client(client) == mutex.is_async
    return fits and mutex.options.share == WHOLE_LOCK and not mutex.options.min_hold


def lock_of_client(lock: AnyLock, token: Optional[bytes], sleep: float = 0.1) -> Any:
    """The client's own lock, for a token that this package has not made. Such a token may not
    be unique, so its requests must not be retried."""
    is_async = inner_mutex(lock).is_async
    if not fits_plain_lock(lock):
        client = "an asyncio client" if is_async else "a client"
        raise MutexConfigError(f"a token of your own needs {client}, and no URL, limit, shared or min_hold")
    module = "asyncio.lock" if is_async else "lock"
    kind = hooks.original_lock(f"{library_of(client_of(lock))}.{module}")
    plain = kind(client_of(lock), key_of(lock), checked_timeout(lock), sleep, thread_local=False)
    plain.local.token = token
    return plain


def lock_error(lock: AnyLock, message: str, kind: str = "LockError") -> Exception:
    error: Exception = getattr(errors_of(client_of(lock)), kind)(message)
    # Assigned, because the constructor of redis-py before 5.0 does not take it.
    vars(error)["lock_name"] = lock.name
    return error


def not_owned(lock: AnyLock, action: str) -> Exception:
    return lock_error(lock, f"Cannot {action} a lock that's no longer owned", "LockNotOwnedError")


def not_acquired(lock: AnyLock) -> Exception:
    return lock_error(lock, "Unable to acquire lock within the time specified")


def client_of(lock: AnyLock) -> Any:
    """The client or URL. A subclass of valkey-py's lock may use the name `redis` for itself."""
    return getattr(lock, lock._redismutex_client_name)


def token_bytes(token: Token) -> bytes:
    return token.encode() if isinstance(token, str) else bytes(token)
