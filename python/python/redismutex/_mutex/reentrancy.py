"""`reentrant=True`: counts the nested acquisitions of a thread or task, in the client."""

from __future__ import annotations

import os
import weakref
from functools import partial
from typing import TYPE_CHECKING, Callable, Optional, TypeVar

from .. import _core
from .._calls import give_back
from .._guards.base import Holding
from .._guards.counted_grant import AsyncCountedGrant, CountedGrant, ReentrantLock
from .._guards.guard import Guard
from .._holding.guard_inner import GuardInner
from .._keys import Key, key_name, quoted
from .._log import with_cause, without_hint
from .._redis_py import unwrap
from .._runtime.flow import lock_owner
from .._settings import WHOLE_LOCK
from .._types import BaseGrant, NativeSettings, ShareOptions
from ..errors import LockLost, MutexLockError
from .inner import MutexInner

if TYPE_CHECKING:
    from .._types import AnyGrant

G = TypeVar("G", bound=Holding)
T = TypeVar("T")

# The reentrant locks of all mutexes, by `_identity`. Decorators and `cache_lock` make their own
# mutexes, so a table in each mutex would miss a lock that an outer function holds.
_locks: dict[object, weakref.ref[ReentrantLock]] = {}


def register(mutex: MutexInner, guard: GuardInner[AnyGrant], owner: object) -> None:
    """Lets `owner`, or else the caller, re-enter the lock that `guard` has just acquired."""
    is_blocking = not mutex.is_async
    identity = _identity(mutex, guard.key, is_blocking, owner)
    lock = ReentrantLock(guard, unwrap(mutex.client))
    guard.grant = _count(lock, guard.key, is_blocking)
    _locks[identity] = weakref.ref(lock, partial(_locks.pop, identity))


def reenter(
    mutex: MutexInner,
    key: Key,
    settings: NativeSettings,
    kind: Callable[..., G],
    wrap: Callable[[G], T],
    owner: object = None,
) -> Optional[T]:
    """Returns `wrap` of a new guard of the class `kind` if `owner`, or else the caller, holds `key`
    already; otherwise `None`. Sends nothing to the server."""
    lock = _find(_identity(mutex, key, kind is Guard, owner))
    if lock is None:
        return None
    grant = None
    try:
        with lock.mutex:
            if not lock.acquisitions:
                # Another thread has just released the last guard.
                return None
            _check_nested(key, lock.grant, settings["share"])
            grant = _count(lock, key, kind is Guard)
        guard = kind(key, grant, mutex.options.on_lost)
        inner = guard._guard_inner
        if lock.may_renew and settings["renews_in_block"]:
            inner.renews_in_block = True
            grant.set_renewal(False)
        elif lock.may_renew and settings["renew"]:
            grant.set_renewal(True)
        inner.is_renewed = lock.is_renewed
        inner.watch = lock.watch
        return wrap(guard)
    except BaseException:
        # The traceback would keep the acquisition, or the whole lock, alive.
        give_back(grant)
        del lock
        raise


def _count(lock: ReentrantLock, key: Key, is_blocking: bool) -> CountedGrant:
    return (CountedGrant if is_blocking else AsyncCountedGrant)(lock, key)


def _find(identity: object) -> Optional[ReentrantLock]:
    reference = _locks.get(identity)
    lock = None if reference is None else reference()
    if lock is None or not lock.acquisitions:
        return None
    # A grant that is neither valid nor lost was released by an interrupted acquisition.
    return lock if lock.grant.is_valid() or lock.grant.is_lost() else None


def _identity(mutex: MutexInner, key: Key, is_blocking: bool, owner: object) -> object:
    """Names a lock and its owner."""
    return os.getpid(), owner or lock_owner(), is_blocking, mutex.lock_id(key_name(key))


def _check_nested(key: Key, grant: BaseGrant, wanted: ShareOptions) -> None:
    """Raises unless the held `grant` covers an acquisition of the share `wanted`."""
    if not grant.is_valid():
        grant.dismiss_stand_in()
        lost = with_cause(f"{quoted(key)} was lost while this thread or task held it", grant.loss())
        raise LockLost(f"{without_hint(lost)}; hint: leave or release the outer acquisition first", key)
    # The owner token tells the share of an adopted or downgraded lock too.
    held = ShareOptions(*(_core.share_of(grant.value) or WHOLE_LOCK))
    if wanted != held and not (held == WHOLE_LOCK and wanted.shared):
        raise MutexLockError(
            f"{quoted(key)} is held by this thread or task as {_describe(held)}, so acquiring it as "
            f"{_describe(wanted)} could wait for itself: release it first, or use the same settings in both "
            "acquisitions",
            key,
        )


def _describe(share: ShareOptions) -> str:
    if share.limit is None:
        return "a read lock" if share.shared else "a write lock"
    return f"{share.permits} of {share.limit} permits"
