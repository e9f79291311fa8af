"""An acquisition of a lock whose release the caller has left to its open transaction.

To that caller the lock is free. But if it released the key first, the next waiter would get it
before the commit. So it adopts the key by its token.
"""

from __future__ import annotations

import contextlib
from collections.abc import Generator
from functools import partial
from typing import TYPE_CHECKING, Any, Callable, Optional

from .. import _calls, _log
from .._holding.commits.deferred import DeferredRelease, deferred_releases, own_release
from .._keys import KeyLike, Name
from .._runtime.steps import Action
from .._settings import WHOLE_LOCK
from .._types import NativeSettings
from ..errors import LockLost, MutexError, MutexUnavailableError
from .inner import MutexInner

if TYPE_CHECKING:
    from .._types import AnyGrant

Steps = Generator[Action, Any, Any]


def retake(mutex: MutexInner, drive: Callable[[Steps], object], call: Any, settings: NativeSettings) -> Any:
    """`mutex.call` for an acquisition while some of the caller's locks wait for a commit."""
    if isinstance(call, _calls.Adopt):
        return mutex.call(call, settings)
    names = call.keys if isinstance(call, _calls.AcquireAll) else [call.key]
    own = {name: release for name in names if (release := own_release(name)) is not None}
    return drive(_steps(mutex, call, settings, own)) if own else mutex.call(call, settings)


def is_own_deferred(mutex: MutexInner, key: KeyLike, token: str) -> bool:
    """Whether the holder of `key`, which has `token`, is the caller, which has released the lock."""
    release = own_release(mutex.lookup_name(key)) if deferred_releases.get() else None
    return release is not None and release.token == token


def _steps(mutex: MutexInner, call: Any, settings: NativeSettings, own: dict[Name, DeferredRelease]) -> Steps:
    """Returns the outcome of `call`, whose locks the caller has released as `own`."""
    began = _log.now()
    if not _can_adopt(call, settings) or any(release.retake_until < began for release in own.values()):
        for release in own.values():
            yield from release_steps(mutex, release)
    elif isinstance(call, _calls.AcquireAll):
        if (grants := (yield from _adopt_all(mutex, call, settings, own))) is not None:
            return grants
        settings = {**settings, "block_time": max(settings["block_time"] - (_log.now() - began), 0.0)}
    elif (grant := (yield from _adopt(mutex, own[call.key], settings))) is not None:
        return grant
    return (yield partial(mutex.call, call, settings))


def release_steps(mutex: MutexInner, release: DeferredRelease) -> Steps:
    """Frees the key now, for an acquisition that cannot adopt it."""
    if release.is_pending:
        # The acquisition that follows reports any error.
        with contextlib.suppress(MutexError):
            yield partial(mutex.call, release.request())
            release.give_up()


def _can_adopt(call: Any, settings: NativeSettings) -> bool:
    """An adoption gives the whole lock, under a token that the transport makes."""
    is_plain = isinstance(call, (_calls.Acquire, _calls.TryAcquire, _calls.AcquireAll))
    return is_plain and call.token is None and settings["share"] == WHOLE_LOCK


def _adopt(
    mutex: MutexInner, release: DeferredRelease, settings: NativeSettings
) -> Generator[Action, Any, Optional[AnyGrant]]:
    try:
        grant: AnyGrant = yield partial(mutex.call, _calls.Adopt(release.name, release.token), settings)
    except (LockLost, MutexUnavailableError):
        # A release would fail too.
        return None
    except MutexError:
        yield from release_steps(mutex, release)
        return None
    release.taken_again(grant)
    return grant


def _adopt_all(
    mutex: MutexInner, call: _calls.AcquireAll, settings: NativeSettings, own: dict[Name, DeferredRelease]
) -> Generator[Action, Any, Optional[list[AnyGrant]]]:
    """The other keys come first. A wait with adopted keys, which are renewed, would break the order
    that prevents a deadlock."""
    grants: dict[Name, AnyGrant] = {}
    try:
        if others := [name for name in call.keys if name not in own]:
            grants.update(zip(others, (yield partial(mutex.call, call._replace(keys=others), settings))))
        for name, release in own.items():
            if (grant := (yield from _adopt(mutex, release, settings))) is None:
                for earlier in grants.values():
                    with contextlib.suppress(MutexError):
                        yield earlier.release
                for other in own.values():
                    yield from release_steps(mutex, other)
                return None
            grants[name] = grant
        return [grants[name] for name in call.keys]
    except BaseException:
        _calls.give_back(list(grants.values()))
        raise
