"""What a `Lock` does if a program has replaced one of its hooks. `hooks.py` detects that."""

from __future__ import annotations

from collections.abc import Generator
from functools import partial
from typing import Any, Optional

from .. import _log
from .._runtime.steps import Action
from .._warn import warn_caller
from . import hooks
from .hold import Hold, end_guards
from .protocols import AnyLock
from .state import client_of, fits_plain_lock, not_owned

PLAIN_ACQUIRE = (
    "Lock.acquire was replaced by code that does not call redismutex's, so locks may have no order, fence or "
    "protection against failovers: call patch_redis_py first, and call super().acquire() in an override"
)


def uses_do_acquire(lock: AnyLock) -> bool:
    """Whether to poll an override of `do_acquire`."""
    return hooks.is_overridden(lock, "do_acquire") and can_use(lock, "do_acquire")


def uses_script(lock: AnyLock, action: str) -> bool:
    """Whether to run a replaced script for `action`."""
    name = hooks.replaced_script(lock, action)
    return bool(name) and can_use(lock, name)


def can_use(lock: AnyLock, hook: str) -> bool:
    """Whether the lock is just the key `name` of a client, as every hook assumes."""
    if fits_plain_lock(lock) and not lock._redismutex_mutex.prefix:
        return True
    warn_caller(f"{hook} is ignored: it needs a client, and no URL, prefix, limit, shared or min_hold")
    return False


def register_scripts(lock: AnyLock) -> None:
    """Calls an override of `register_scripts`, as the constructor of redis-py's lock does."""
    if hooks.is_overridden(lock, "register_scripts") and can_use(lock, "register_scripts"):
        lock.register_scripts()


def poll_override(lock: AnyLock, plain: Any) -> None:
    """Makes `plain`, the client's own lock, poll the `do_acquire` of `lock`."""
    plain.do_acquire = lock.do_acquire
    _log.once(type(lock), "do_acquire was replaced: no order, fence, renewal or failover check")


def warn_unrestored(lock: AnyLock, replaced: list[str]) -> None:
    """`replaced`: the hooks because of which `lock` has no guard, if there are any."""
    if replaced:
        message = (
            f"a lock is not restored after a restart or a failover, because the program has replaced its "
            f"{' and '.join(replaced)}: wrap or override acquire, release, extend and reacquire instead "
            "(logged once for each class)"
        )
        _log.once(type(lock), message)


def warn_of_plain_acquire(lock: AnyLock) -> None:
    """For our `do_acquire`. Unless that is overridden, only another `acquire` than ours calls it."""
    if not hooks.is_overridden(lock, "do_acquire"):
        _log.once(_log.logger, PLAIN_ACQUIRE)


def release_by_override(lock: AnyLock, token: bytes, own: Optional[Hold]) -> Generator[Action, Any, None]:
    try:
        yield partial(lock.do_release, token)
    finally:
        # An override of `do_release` need not call ours.
        end_guards(token, own)


def release_by_script(lock: AnyLock, token: bytes, own: Optional[Hold]) -> Generator[Action, Any, None]:
    end_guards(token, own)
    yield from _run_script(lock, "release", token)


def extend_by_script(
    lock: AnyLock, action: str, token: bytes, expiry: float, replaces: bool
) -> Generator[Action, Any, None]:
    """`action` is "extend" or "reacquire". Only the script of the first takes `replaces`."""
    flags = ["1" if replaces else "0"] if action == "extend" else []
    yield from _run_script(lock, action, token, int(expiry * 1000), *flags)


def _run_script(lock: AnyLock, action: str, *args: Any) -> Generator[Action, Any, None]:
    if not (yield partial(hooks.script(lock, action), keys=[lock.name], args=list(args), client=client_of(lock))):
        raise not_owned(lock, action)
