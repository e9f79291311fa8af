"""`patch_redis_py`, which switches the locks that other packages make with redis-py or valkey-py."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Optional

from .._lock.protocols import OnPause
from .._settings import NamedLockOptions, choice, switch
from .constructor import patch_package
from .patterns import Treatment, checked_patterns
from .pickled import _AsyncLock, _AsyncMutex, _blank, _Lock, _Mutex
from .rules import check_settings, replace_rules

if TYPE_CHECKING:
    from typing_extensions import Unpack

# Pickles look for the private names here.
__all__ = ["_AsyncLock", "_AsyncMutex", "_Lock", "_Mutex", "_blank", "patch_redis_py"]


def patch_redis_py(
    *,
    patterns: Optional[Mapping[str, Optional[Treatment]]] = None,
    on_pause: OnPause = "raise",
    renew: bool = False,
    **settings: Unpack[NamedLockOptions],
) -> None:
    """Makes redis-py and valkey-py create a `Lock` or an `aio.Lock` instead of their own lock.

        redismutex.patch_redis_py(reply_timeout=10)

    This switches the locks that packages make themselves, and your own, in the whole process. Locks
    that exist already stay as they are, and so does a lock on a pipeline. A second call replaces
    all arguments of the first. The page docs/switching/redis-py.md says what each package gains.

    An invalid argument raises `TypeError` or `MutexConfigError` here, and changes nothing. If a
    lock's client cannot honour a setting, the lock works without it, and one warning is logged.

    Args:
        patterns: The exceptions by a lock's name, as patterns of `fnmatch`. With `"plain"`, a lock
            stays that of redis-py. With `"no_pause"`, it is switched but ignores failovers, which
            suits a lock that only saves work. With `None`, it is switched like any other. The first
            match counts, and your patterns come before the built-in ones: `"*unacked_mutex"` and
            `"qo_*"` are `"plain"`, for kombu and celery-once, and `"_lock*"` is `"no_pause"`, for
            dogpile.cache.
        on_pause: What `acquire` does if a failover pause kept it from the lock. The default,
            `"raise"`, raises `MutexPausedError`, which is also the client's `ConnectionError` and
            its `LockError`. With `"return_false"` the lock looks busy, so a package may skip its
            work, or go on as if another process did it.
        renew: Whether a `with` block holds a lock with a `timeout` by a short, renewed lease, as in
            `Lock`. A dead holder then costs that lease instead of its `timeout`. But a stall of
            20 s, or of 10 s with `longest_lease=15`, can give a second holder, of which the block
            learns only at its end. The default is `False`.
        **settings: These settings of `Lock`, for every switched lock: `expiry`, `max_hold`,
            `transport`, `label`, `longest_lease`, `after_restart`, `after_failover`,
            `acknowledged_by`, `fence_retention` and `reply_timeout`. `max_hold` applies only to
            locks without a `timeout`.

    **Which locks are switched.** Those of asyncio and cluster clients are switched too. A lock with
    `lock_class=redismutex.Lock` gets neither the settings nor the patterns. If `Lock` refuses a
    client or an argument, that lock stays redis-py's, and the log warns once. With
    `acknowledged_by`, make the locks of servers without enough replicas `"plain"`. Remove any module
    of yours that replaces redis-py's class with a subclass of ours.

    **Patterns** are case-sensitive, and match the name that redis-py is given: with Django's cache
    prefix, but without kombu's `global_keyprefix`. If you have changed dogpile.cache's
    `lock_prefix`, add a pattern for it. A `"no_pause"` lock waits neither for a pause nor for
    replicas, and does not lengthen the pause of other locks.

    **Subclasses and wrappers.** A switched lock is an instance of both redis-py's class and ours.
    The overrides of a subclass still run, and so does a method that you assign to redis-py's class,
    such as a mock. A script counts if you assign it before the lock is made.

    Wrap redis-py's methods only after this call, because an earlier wrapper calls redis-py's own
    code. For `acquire`, that takes a plain lock. An earlier wrapper of the constructor, or one made
    with wrapt, does not run. A wrapped `do_…` method counts as an override, so wrap `acquire`,
    `release`, `extend` or `reacquire` instead. The log warns once of each case. With an earlier
    wrapper of `__enter__` or `__aenter__`, a block counts as a bare `acquire()`.
    """
    check_settings(settings)
    own = {"on_pause": choice(OnPause, "on_pause", on_pause), "renew": switch("renew", renew)}
    replace_rules({**settings, **own}, checked_patterns(patterns))
    for library in ("redis", "valkey"):
        patch_package(library, _Lock)
        patch_package(f"{library}.asyncio", _AsyncLock)
