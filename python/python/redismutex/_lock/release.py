"""`Lock.release` and `Lock.do_release`. The table in `base.py` lists the ways to release."""

from __future__ import annotations

from collections.abc import Generator
from functools import partial
from typing import Any, Optional

from .. import _core, _log
from .._holding.kept_guards import KeptGuard, kept_guards
from .._keys import as_bytes
from .._redis_py import errors_of
from .._runtime.steps import Action
from .._types import TimedGrant
from ..errors import MutexUnavailableError, MutexUnlockError
from . import hooked, hooks
from .hold import GUARDED, Hold, end_guards
from .protocols import AnyLock, Token
from .retries import repeat_write
from .state import (
    client_of,
    guard_place,
    inner_mutex,
    key_of,
    lease_request,
    local_token,
    lock_error,
    lock_of_client,
    not_owned,
    own_hold,
    token_bytes,
    write_request,
)


def shortcut_guard(lock: AnyLock, hold: Hold, token: Optional[Token]) -> Optional[TimedGrant]:
    """The guard of `hold`, if `release_steps` would do nothing but release it. The caller then does
    that itself, because generators make a free lock noticeably slower."""
    is_direct = hold.mode is GUARDED and hold.token == token and hold.renewal is None
    return hold.guard_at(guard_place(lock)) if is_direct and hooks.are_untouched(lock) else None


def after_failed_shortcut(
    lock: AnyLock, hold: Hold, token: Optional[Token], error: BaseException, began: float
) -> Generator[Action, Any, None]:
    """Follows an `error` in the release of a `shortcut_guard`. Returns only if a further attempt has
    succeeded."""
    if isinstance(error, MutexUnlockError):
        forget_local_token(lock, token)
        raise not_owned(lock, "release") from None
    hold.release_failed(error)
    if not isinstance(error, MutexUnavailableError):
        raise error
    attempt = partial(_attempt, lock, hold.token, is_untouched=True)
    try:
        yield from repeat_write(inner_mutex(lock), attempt, error, began)
    except errors_of(client_of(lock)).LockNotOwnedError:
        forget_local_token(lock, token)
        raise


def release_steps(lock: AnyLock) -> Generator[Action, Any, None]:
    if (held := local_token(lock)) is None:
        raise lock_error(lock, "Cannot release an unlocked lock")
    token = token_bytes(held)
    try:
        if hooks.are_untouched(lock):
            yield from do_release_steps(lock, token, is_untouched=True)
        else:
            yield from hooked.release_by_override(lock, token, own_hold(lock, token))
    except errors_of(client_of(lock)).LockNotOwnedError:
        forget_local_token(lock, held)
        raise
    forget_local_token(lock, held)


def do_release_steps(lock: AnyLock, expected: Token, is_untouched: bool = False) -> Generator[Action, Any, None]:
    attempt = partial(_attempt, lock, token_bytes(expected), is_untouched)
    began = _log.now()
    try:
        yield from attempt()
    except MutexUnavailableError as error:
        yield from repeat_write(inner_mutex(lock), attempt, error, began)


def _attempt(lock: AnyLock, token: bytes, is_untouched: bool) -> Generator[Action, Any, None]:
    own = own_hold(lock, token)
    renewed = kept_guards.get(token)
    if renewed is not None:
        _check_key(lock, renewed[0])
    if own is not None:
        own.begin_release(None if renewed is None else renewed[0])
    try:
        if not is_untouched and hooked.uses_script(lock, "release"):
            yield from hooked.release_by_script(lock, token, own)
        else:
            yield _release_request(lock, token, own)
    except (MutexUnlockError, errors_of(client_of(lock)).LockNotOwnedError):
        if own is None or not (own.is_releasing or own.has_expired_in_release()):
            raise not_owned(lock, "release") from None
    except BaseException as error:
        if own is not None:
            if isinstance(error, MutexUnavailableError) and own.has_expired_in_release():
                return
            own.release_failed(error)
        raise
    finally:
        end_guards(token, own)


def _check_key(lock: AnyLock, guard: KeptGuard) -> None:
    """Refuses the token of another key."""
    if guard.key is not (key := key_of(lock)) and as_bytes(guard.key) != as_bytes(key):
        raise not_owned(lock, "release")


def _release_request(lock: AnyLock, token: bytes, own: Optional[Hold]) -> Action:
    if own is not None and own.mode is GUARDED and (timed := own.guard_at(guard_place(lock))) is not None:
        return _release_by_timed_guard(own, timed)
    renewed, home = kept_guards.get(token, (None, None))
    # A forked child, where the guard is invalid, and another event loop release by token.
    if renewed is not None and renewed.is_valid() and home == lock._redismutex_guard_home():
        return _release_by_renewed_guard(token, renewed)
    if own is not None:
        return _release_by_own_token(lock, own)
    if _core.is_generated_token(token):
        return _release_by_foreign_token(lock, token)
    return _release_by_plain_lock(lock, token)


def _release_by_timed_guard(own: Hold, guard: TimedGrant) -> Action:
    own.give_up_guard()
    return guard.release


def _release_by_renewed_guard(token: bytes, guard: KeptGuard) -> Action:
    kept_guards.pop(token, None)
    return guard.release


def _release_by_own_token(lock: AnyLock, own: Hold) -> Action:
    """The token is unique, so a release that fails is retried in the background."""
    return write_request(lock, own.release_by_token(), own.fence)


def _release_by_foreign_token(lock: AnyLock, token: bytes) -> Action:
    """The token may belong to the next holder too, so nothing is retried in the background."""
    return lease_request(lock, token, None)


def _release_by_plain_lock(lock: AnyLock, token: bytes) -> Action:
    release: Action = lock_of_client(lock, token).release
    return release


def forget_local_token(lock: AnyLock, token: Optional[Token]) -> None:
    # Another task or thread may have acquired through this object during the release.
    if getattr(lock.local, "token", None) is token:
        lock.local.token = None
