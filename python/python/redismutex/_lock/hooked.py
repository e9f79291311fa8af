"""What a `Lock` does if a program has replaced one of its hooks. `hooks.py` detects that."""

from __future__ import annotations

from collections.abc import Generator
from functools import partial
from typing import TYPE_CHECKING, Any, Optional

from .. import _log
from .._runtime.steps import Action
from .._warn import warn_caller
from . import hooks
from .hold import Hold, end_guards

if TYPE_CHECKING:
    from .base import BaseLock


def uses_do_acquire(lock: BaseLock) -> bool:
    """Whether to poll an override of `do_acquire`."""
    return hooks.is_overridden(lock, "do_acquire") and can_use(lock, "do_acquire")


def uses_script(lock: BaseLock, action: str) -> bool:
    """Whether to run a replaced script for `action`."""
    name = hooks.replaced_script(lock, action)
    return bool(name) and can_use(lock, name)


def can_use(lock: BaseLock, hook: str) -> bool:
    """Whether the lock is just the key `name` of a client, as every hook assumes."""
    if lock._fits_plain_lock() and not lock._mutex.prefix:
        return True
    warn_caller(f"{hook} is ignored: it needs a client, and no URL, prefix, limit, shared or min_hold")
    return False


def poll_override(lock: BaseLock, plain: Any) -> None:
    """Makes `plain`, the client's own lock, poll the `do_acquire` of `lock`."""
    plain.do_acquire = lock.do_acquire
    _log.once(type(lock), "do_acquire was replaced: no order, fence, renewal or failover check")


def release_by_override(lock: BaseLock, token: bytes, own: Optional[Hold]) -> Generator[Action, Any, None]:
    try:
        yield partial(lock.do_release, token)
    finally:
        # An override of `do_release` need not call ours.
        end_guards(token, own)


def release_by_script(lock: BaseLock, token: bytes, own: Optional[Hold]) -> Generator[Action, Any, None]:
    end_guards(token, own)
    yield from _run_script(lock, "release", token)


def extend_by_script(
    lock: BaseLock, action: str, token: bytes, expiry: float, replaces: bool
) -> Generator[Action, Any, None]:
    """`action` is "extend" or "reacquire". Only the script of the first takes `replaces`."""
    flags = ["1" if replaces else "0"] if action == "extend" else []
    yield from _run_script(lock, action, token, int(expiry * 1000), *flags)


def _run_script(lock: BaseLock, action: str, *args: Any) -> Generator[Action, Any, None]:
    if not (yield partial(hooks.script(lock, action), keys=[lock.name], args=list(args), client=lock.redis)):
        raise lock._not_owned(action)
