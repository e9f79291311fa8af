"""The logic of `redismutex.Lock` and `redismutex.aio.Lock`, which stand in for redis-py's `Lock`.

Each operation is a generator of actions, as in the client transport, so both classes share it.
"""

from __future__ import annotations

import threading
from collections.abc import Generator
from dataclasses import replace
from functools import lru_cache, partial
from importlib import import_module
from math import inf
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, NoReturn, Optional, Protocol, Union

from .. import _calls, _core, _log
from .._blocks import is_held_under, keeping_cancellation, self_wait_error
from .._frameworks.common import renewed_expiry
from .._keys import KeyLike, Name, as_bytes
from .._redis_py import detection, proxies
from .._runtime.kept_guards import kept_guards
from .._settings import (
    WHOLE_LOCK,
    NamedLockOptions,
    Options,
    Seconds,
    Settings,
    UnsetInt,
    choice,
    seconds,
    takes,
)
from .._transport.client.commands import Action
from .._types import HolderRecord, NewLease, OwnRelease
from .._warn import warn_caller
from ..errors import (
    BlockTimeExceedError,
    LockLost,
    MutexConfigError,
    MutexPausedError,
    MutexUnavailableError,
    _refused,
    _SelfWaitError,
)
from . import hooks

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from .. import aio
    from .._frameworks.early_release import Watch
    from ..guard import Guard
    from ..mutex import RedisMutex

    AnyMutex = Union[RedisMutex, aio.RedisMutex]
    AnyGuard = Union[Guard, aio.Guard]

Token = Union[str, bytes]
#: What `acquire` does if a failover pause is why it does not get the lock.
OnPause = Literal["return_false", "raise"]

# A shorter lease could end before its reply is read, so a shorter `timeout` is set afterwards.
_SHORTEST_FIRST_LEASE_SECONDS = 1.0
# A grant with less than this part of `timeout` left was read late, and is extended.
_FRESH_PART = 0.95
_RETRY_SECONDS = 2.0
_MILLISECOND = 0.001


class OwnGrant(NamedTuple):
    """The last grant whose token a `Lock` has drawn itself. Times are those of `_log.now`."""

    token: Optional[bytes] = None
    fence: Optional[int] = None
    kept_until: float = 0.0
    #: No lease that the object has asked for ends later, or is longer.
    lease_end: float = 0.0
    longest_lease: float = 0.0
    #: Whether a release has failed, and so may have succeeded in the background.
    is_releasing: bool = False


class LocalState(Protocol):
    """`Lock.local`. Its attributes are unset in a thread that has not acquired."""

    #: A `Token` or `None`. It is untyped as in redis-py, whose users call `token.decode()`.
    token: Any
    #: The first fields of an `OwnGrant`.
    grant: Union[OwnGrant, tuple[bytes, Optional[int], float, float, float], tuple[()]]
    #: Set only in a Django program.
    watch: Optional[Watch]


@takes(NamedLockOptions)
class BaseLock:
    """The arguments and the operations of both `Lock` classes."""

    _mutex_class: type[AnyMutex]
    #: The module of redis-py or valkey-py that has the class which this one stands in for.
    _module: str

    lua_release: Any = hooks.DefaultScript()
    lua_extend: Any = hooks.DefaultScript()
    lua_reacquire: Any = hooks.DefaultScript()
    LUA_RELEASE_SCRIPT: Any = hooks.DefaultScript()
    LUA_EXTEND_SCRIPT: Any = hooks.DefaultScript()
    LUA_REACQUIRE_SCRIPT: Any = hooks.DefaultScript()

    if TYPE_CHECKING:

        def do_acquire(self, token: Token) -> Any: ...
        def do_release(self, expected_token: Token) -> Any: ...

    def __init__(
        self,
        redis: Any,
        name: KeyLike,
        timeout: Optional[Seconds] = None,
        sleep: Seconds = 0.1,
        blocking: bool = True,
        blocking_timeout: Optional[Seconds] = None,
        thread_local: bool = True,
        raise_on_release_error: bool = True,
        *,
        on_pause: OnPause = "return_false",
        **settings: Unpack[NamedLockOptions],
    ) -> None:
        """The constructor does not acquire the lock.

        Args:
            redis: The server, as a client or a URL.
            name: The key of the lock.
            timeout: The seconds after which the lock ends, even if the work is not done. With the
                default, `None`, the lock is renewed while the process lives.
            sleep: The seconds between two polls while the holder uses another library, which sends
                no message when it releases. The default is 0.1.
            blocking: Whether `acquire` waits for a busy lock. The default is `True`.
            blocking_timeout: The longest wait of `acquire`, in seconds. The default, `None`, is no
                limit.
            thread_local: Whether each thread has its own `local.token`. The default is `True`. Turn
                it off if one thread acquires the lock and another releases it.
            raise_on_release_error: Whether the end of a `with` block raises if the lock was lost.
                The default is `True`. With `False` the loss is only logged.
            on_pause: What `acquire` does if a failover pause, and not a holder, kept it from the
                lock. With the default, `"return_false"`, the lock looks busy. `"raise"` raises
                `MutexPausedError`, so that you can tell the two cases apart.
            **settings: These settings of `RedisMutex.__init__`: `expiry`, `max_hold`, `min_hold`,
                `limit`, `permits`, `shared`, `transport`, `prefix`, `label`, `longest_lease`,
                `after_restart`, `after_failover`, `acknowledged_by`, `fence_retention` and
                `reply_timeout`. Here `expiry` is the lease of a lock without a `timeout`, 30
                seconds by default. With a `timeout`, it is the longest lease that a waiter is
                handed. The default of `reply_timeout` is 5 seconds.
        """
        self.name = name
        self.timeout = timeout
        self.sleep = sleep
        self.blocking = blocking
        self.blocking_timeout = blocking_timeout
        self.thread_local: bool = bool(thread_local)
        self.raise_on_release_error = raise_on_release_error
        self._on_pause = on_pause if on_pause == "return_false" else choice(OnPause, "on_pause", on_pause)
        # Not a subclass of `threading.local`, which gevent may replace after this import.
        self.local: LocalState = threading.local() if thread_local else SimpleNamespace()
        self.local.token = None
        delay = _duration("sleep", sleep)
        options = _options(delay, not timeout, settings) if settings else _default_options(delay, not timeout)
        self._mutex: AnyMutex = self._mutex_class._bound(redis, options)
        if self._is_overridden("register_scripts") and self._can_use("register_scripts"):
            self.register_scripts()

    def register_scripts(self) -> None:
        """Does nothing. The constructor calls an override, as in redis-py."""

    @property
    def redis(self) -> Any:
        """The client or URL of the server."""
        return self._mutex.redis

    @redis.setter
    def redis(self, redis: Any) -> None:
        self._mutex.redis = redis

    @property
    def _held(self) -> Optional[Token]:
        """`local.token`, which is unset in a thread that has not acquired."""
        return getattr(self.local, "token", None)

    @property
    def fence(self) -> Optional[int]:
        """The fencing token of the grant that `acquire` got. `None` if the lock is not held, if its
        token came from elsewhere, and on a server without scripts."""
        grant = self._own_grant(self._held)
        return None if grant is None else grant.fence

    def _own_grant(self, token: Optional[Token]) -> Optional[OwnGrant]:
        # The pickle of an earlier release has a shorter tuple.
        grant = OwnGrant(*getattr(self.local, "grant", ()))
        return grant if grant.token == token else None

    def _is_releasing(self, token: Token) -> bool:
        """Whether the background may free the lock at any moment."""
        grant = self._own_grant(token)
        return grant is not None and grant.is_releasing

    def _home(self) -> object:
        """Equal wherever a guard of this call can be used: for asyncio, in the same event loop."""
        return None

    def _acquire(
        self, sleep: Optional[Seconds], blocking: Optional[bool], wait: Optional[Seconds], token: Optional[Token]
    ) -> Generator[Action, Any, bool]:
        blocking = self.blocking if blocking is None else blocking
        wait = self.blocking_timeout if wait is None else wait
        wait = _core.LONGEST if wait is None else _duration("blocking_timeout", wait)
        sleep = _duration("sleep", self.sleep if sleep is None else sleep)
        is_hooked = self._is_overridden("do_acquire") and self._can_use("do_acquire")
        if token is not None or is_hooked:
            plain = self._plain(None, sleep)
            if is_hooked:
                plain.do_acquire = self.do_acquire
                _log.once(type(self), "do_acquire was replaced: no order, fence, renewal or failover check")
            is_acquired = yield partial(plain.acquire, blocking=blocking, blocking_timeout=wait, token=token)
            if is_acquired:
                self.local.token, self.local.grant = plain.local.token, ()
            return bool(is_acquired)
        mutex, until = self._mutex, _log.now() + (wait if blocking else 0.0)
        if (mutex.delay, mutex.renew) != (sleep, not self.timeout):
            mutex.delay, mutex.renew = sleep, not self.timeout
        timeout = self._timeout()
        lease, expiry, enough = _leases(mutex._frozen, mutex._binding.longest_lease, timeout)
        request: Action
        if blocking and wait > 0 and not mutex._binding.is_quorum:
            request = partial(mutex.acquire, self.name, block_time=wait, expiry=lease)
        else:
            # On a quorum, only a try fails at once if the servers are down.
            request, enough = partial(mutex.try_acquire, self.name, expiry=lease), 0.0
        while True:
            guard: Optional[AnyGuard] = None
            pause = None
            try:
                guard = yield request
                if guard is not None:
                    is_exact = lease == timeout and guard.remaining() >= enough
                    yield from self._hold(guard, None if is_exact else timeout)
                    return True
            except _SelfWaitError:
                raise self_wait_error(self._key(), waits=True, can_reenter=False) from None
            except MutexPausedError as error:
                pause = error
            except (BlockTimeExceedError, LockLost):
                pass
            finally:
                if guard is not None and self._held != guard.value.encode():
                    guard._give_back()
            left = until - _log.now()
            if left <= 0:
                if pause is not None and self._on_pause == "raise":
                    raise pause
                return False
            request, enough = partial(mutex.acquire, self.name, block_time=left, expiry=min(lease, expiry)), inf

    def _hold(self, guard: AnyGuard, expiry: Optional[float]) -> Generator[Action, Any, None]:
        """Makes the lock of `guard` outlive this object, after setting its lease to `expiry`."""
        token, earlier = guard.value.encode(), kept_guards.get(self._held)
        if earlier is not None and earlier[0].is_valid() and self._mutex._frozen.share != WHOLE_LOCK:
            # Its token would be overwritten, so it would be renewed until the process ends.
            raise self._error("This object already holds a share of the lock: make a Lock for each holder")
        if expiry is not None:
            yield self._set_lease(token, expiry)
        lease = max(expiry or 0.0, guard.remaining())
        if self.timeout:
            guard.leak()
        else:
            kept_guards[token] = guard, self._home()
        now = _log.now()
        self.local.grant = token, guard.fence, now + self._mutex._frozen.min_hold, now + lease, lease
        self.local.token = token

    def _release(self) -> Generator[Action, Any, None]:
        held, token = self._held, self._token("release")
        try:
            yield partial(self.do_release, token)
        except self._errors().LockNotOwnedError:
            self._forget(held)
            raise
        finally:
            # An override of `do_release` need not call ours.
            _stop_renewal(token)
        self._forget(held)

    def _do_release(self, expected: Token) -> Generator[Action, Any, None]:
        token = _as_bytes(expected)
        (guard, home), own = kept_guards.get(token, (None, None)), self._own_grant(token)
        if guard is not None and guard.key is not (key := self._key()) and as_bytes(guard.key) != as_bytes(key):
            raise self._not_owned("release")
        left = 0.0 if own is None else own.lease_end - _log.now() if guard is None else guard.remaining()
        try:
            if self._uses_script("release"):
                yield from self._run_script("release", token)
            # A forked child, where the guard is invalid, and another event loop release by token.
            elif guard is not None and guard.is_valid() and home == self._home():
                kept_guards.pop(token, None)
                yield guard.release
            elif own is not None:
                # Only this token is known to be unique: another may belong to the next holder too.
                kept = max(own.kept_until - _log.now(), 0.0) or None
                yield self._write(OwnRelease(token.decode(), kept, max(left, 0.0), own.longest_lease))
            elif _core.is_generated_token(token):
                yield self._set_lease(token, None)
            else:
                yield self._plain(token).release
        except (MutexUnavailableError, MutexConfigError):
            if own is not None and left > 0 and own == self._own_grant(token):
                self.local.grant = own._replace(is_releasing=True)
            raise
        except (LockLost, self._errors().LockNotOwnedError):
            if own is None or not own.is_releasing:
                raise self._not_owned("release") from None
        finally:
            _stop_renewal(token)

    def _forget(self, token: Optional[Token]) -> None:
        # Another task or thread may have acquired through this object during the release.
        if self._held is token:
            self.local.token = None

    def _check_extension(self, action: str) -> None:
        self._token(action)
        # As in redis-py, `reacquire` accepts a timeout of 0, and leaves the lease as it is.
        if self.timeout is None or (not self.timeout and action == "extend"):
            raise self._error(f"Cannot {action} a lock with no timeout")

    def _extend(
        self, action: str, time: Optional[Seconds], replaces: bool
    ) -> Generator[Action, Any, Literal[True]]:
        token = self._token(action)
        if self._is_releasing(token):
            raise self._not_owned(action)
        expiry = time if isinstance(time, (int, float)) else seconds("additional_time", time)
        if self._uses_script(action):
            mode = ["1" if replaces else "0"] if action == "extend" else []
            yield from self._run_script(action, token, int(expiry * 1000), *mode)
            # The script changes only the key. Setting its new lease again updates the other keys.
            if not (left := (yield from self._remaining(token))):
                return True
            expiry = left
        elif not replaces:
            # The sum is sent instead of the difference, so that a retry does not add twice.
            remaining = yield from self._remaining(token)
            if remaining is None:
                raise self._not_owned(action)
            expiry += remaining
        expiry = _duration("additional_time", expiry)
        try:
            if expiry < _MILLISECOND:
                # As in redis-py, the lease stays, because the caller goes on as the holder.
                if not (yield from self._owned()):
                    raise self._not_owned(action)
            elif _core.is_generated_token(token):
                if (own := self._own_grant(token)) is not None:
                    expiry = max(expiry, own.kept_until - _log.now())
                    end, longest = max(own.lease_end, _log.now() + expiry), max(own.longest_lease, expiry)
                    self.local.grant = own._replace(lease_end=end, longest_lease=longest)
                yield self._set_lease(token, expiry)
            else:
                yield partial(self._plain(token).extend, expiry, replace_ttl=True)
        except (LockLost, self._errors().LockNotOwnedError):
            raise self._not_owned(action) from None
        if expiry >= _MILLISECOND and (watch := getattr(self.local, "watch", None)):
            watch.extend(expiry)
        return True

    def _is_overridden(self, method: str) -> bool:
        # Not `__module__`, which `functools.wraps` copies to a wrapper.
        origin = getattr(getattr(self, method), "__globals__", {})
        return not origin.get("__name__", "").startswith("redismutex.")

    def _uses_script(self, action: str) -> bool:
        name = hooks.replaced_script(self, action)
        return bool(name) and self._can_use(name)

    def _can_use(self, hook: str) -> bool:
        """Whether the lock is the plain key `name` of a client, as every hook assumes."""
        if self._is_plain() and not self._mutex.prefix:
            return True
        warn_caller(f"{hook} is ignored: it needs a client, and no URL, prefix, limit, shared or min_hold")
        return False

    def _run_script(self, action: str, *args: Any) -> Generator[Action, Any, None]:
        if not (yield partial(hooks.script(self, action), keys=[self.name], args=list(args), client=self.redis)):
            raise self._not_owned(action)

    def _locked(self) -> Generator[Action, Any, bool]:
        return (yield self._inspect) is not None

    def _owned(self) -> Generator[Action, Any, bool]:
        if self._held is None or self._is_releasing(self._held):
            return False
        token = self._token("inspect")
        if _core.is_generated_token(token):
            return is_held_under((yield self._inspect), [token.decode()])
        return bool((yield self._plain(token).owned))

    def _remaining(self, token: bytes) -> Generator[Action, Any, Optional[float]]:
        """The rest of the lease. The extension that follows finds out whether it is that of `token`."""
        holder: Optional[HolderRecord] = yield self._inspect
        if holder is None:
            return None
        own = (share for share in holder["holders"] if share["value"].encode() == token)
        return next(own, holder)["remaining"]

    def _failed_exit(self, failure: Exception, error: Optional[BaseException]) -> None:
        """Handles the `failure` of `release` at the end of a `with` block. As in redis-py, it
        replaces the block's `error`, unless that is to stop the caller."""
        try:
            with keeping_cancellation(error):
                raise failure
        except self._errors().LockError:
            if self.raise_on_release_error:
                raise
            _log.logger.warning("%r was not ours at the end of its block: %s", self.name, failure)

    def _inspect(self) -> object:
        return self._mutex._call(_calls.Inspect(self._key()))

    def _set_lease(self, token: bytes, expiry: Optional[float]) -> Action:
        return self._write(NewLease(token.decode(), expiry))

    def _write(self, change: Union[NewLease, OwnRelease]) -> Action:
        return partial(self._mutex._call, _calls.Write(self._key(), change, _RETRY_SECONDS))

    def _key(self) -> Name:
        return self._mutex._prefixed_name(self.name)

    def _timeout(self) -> Optional[float]:
        return max(seconds("timeout", self.timeout), self._mutex._frozen.min_hold) if self.timeout else None

    def _token(self, action: str) -> bytes:
        token = self._held
        if token is None:
            raise self._error(f"Cannot {action} an unlocked lock")
        return _as_bytes(token)

    def _is_plain(self) -> bool:
        """Whether the client's own lock could stand in for this one."""
        fits = detection.is_client(self.redis) and detection.is_async_client(self.redis) == (self._module != "lock")
        return fits and self._mutex._frozen.share == WHOLE_LOCK and not self._mutex._frozen.min_hold

    def _plain(self, token: Optional[bytes], sleep: float = 0.1) -> Any:
        """The client's own lock, for a token that this package has not made. Such a token may not
        be unique, so its requests must not be retried."""
        if not self._is_plain():
            client = "a client" if self._module == "lock" else "an asyncio client"
            raise MutexConfigError(f"a token of your own needs {client}, and no URL, limit, shared or min_hold")
        kind = hooks.original_lock(f"{self._library()}.{self._module}")
        plain = kind(self.redis, self._key(), self._timeout(), sleep, thread_local=False)
        plain.local.token = token
        return plain

    def _library(self) -> str:
        classes = type(proxies.unwrap(self.redis)).__mro__
        return "valkey" if any(one.__module__.startswith("valkey.") for one in classes) else "redis"

    def _errors(self) -> Any:
        return import_module(f"{self._library()}.exceptions")

    def _error(self, message: str, kind: str = "LockError") -> Exception:
        error: Exception = getattr(self._errors(), kind)(message)
        # Assigned, because the constructor of redis-py before 5.0 does not take it.
        vars(error)["lock_name"] = self.name
        return error

    def _not_owned(self, action: str) -> Exception:
        return self._error(f"Cannot {action} a lock that's no longer owned", "LockNotOwnedError")

    def _not_acquired(self) -> Exception:
        return self._error("Unable to acquire lock within the time specified")


def _options(delay: float, renew: bool, settings: NamedLockOptions) -> Options:
    return _for_lock(Settings(None, block_time=None, delay=delay, renew=renew, **settings)._frozen)


@lru_cache(maxsize=16)
def _default_options(delay: float, renew: bool) -> Options:
    return _options(delay, renew, {})


@lru_cache(maxsize=256)
def _for_lock(options: Options) -> Options:
    return replace(options, is_lock=True)


@lru_cache(maxsize=256)
def _leases(
    options: Options, longest_lease: Optional[float], timeout: Optional[float]
) -> tuple[float, float, float]:
    """The lease to ask for, the longest that a waiter is handed, and the least that needs no
    extension."""
    expiry = seconds("expiry", options.capped_expiry(longest_lease))
    if timeout is None and isinstance(options.expiry, UnsetInt):
        # redis-py's lock never ends here, so its users do not expect a stall to end it.
        expiry = renewed_expiry(longest_lease)
    lease = expiry if timeout is None else max(timeout, _SHORTEST_FIRST_LEASE_SECONDS)
    # A waiter is handed at most `expiry`, so that a dead one does not cost a long timeout.
    return lease, expiry, max(lease * _FRESH_PART, expiry if expiry < lease else 0.0)


def raise_translated(error: MutexConfigError) -> NoReturn:
    """Raises `error` as an error of the client's library too."""
    refused = _refused(str(error), error.key, error._code)
    raise refused.with_traceback(error.__traceback__) from error.__cause__


def _as_bytes(token: Token) -> bytes:
    return token.encode() if isinstance(token, str) else bytes(token)


def _stop_renewal(token: bytes) -> None:
    guard, _ = kept_guards.pop(token, (None, None))
    if guard is not None and guard.is_valid():
        guard.leak()


def _duration(name: str, value: Any) -> float:
    """Like `seconds`, but clamps a number to the range, because redis-py accepts any."""
    if not isinstance(value, (int, float)):
        return seconds(name, value)
    if 0 <= value <= _core.LONGEST:
        return float(value)
    # `seconds` refuses NaN.
    return seconds(name, float(min(max(value, 0), _core.LONGEST)))
