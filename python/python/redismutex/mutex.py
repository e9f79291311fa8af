"""The mutex for threads and processes that may block."""

from __future__ import annotations

import contextlib
import sys
from types import TracebackType
from typing import Any, Callable, Optional, TypeVar, Union

from . import _core, _log
from ._blocks import after_block, enclosing_tokens, self_wait_error
from ._compat.held_mutex import BlockingView, HeldMutex
from ._compat.stack import Hold, PerThread
from ._keys import Key, KeyLike, Name, mark_key
from ._mutex.base import Configured as Configured
from ._mutex.base import checked_value
from ._redis_py import detection, patches
from ._runtime.flow import known_flow, pool_call_end, this_flow
from ._settings import AS_SET, DEFAULT_BLOCK_TIME, DEFAULT_DELAY, DEFAULT_EXPIRY, AsSet, Seconds, count
from ._transport import native
from ._transport.adapters import through_client
from ._transport.client.blocking import ClientTransport
from ._types import Grant, NativeSettings, Transport, TurnOver
from .errors import BlockTimeExceedError, LockLost, MutexConfigError, MutexError, MutexLockError, _Forked
from .guard import Guard, Holder, give_back
from .periods import Done, Turn, Zone, skipped, when

__all__ = ["DEFAULT_BLOCK_TIME", "DEFAULT_DELAY", "DEFAULT_EXPIRY", "HeldMutex", "RedisMutex"]

T = TypeVar("T")
G = TypeVar("G")


class RedisMutex(BlockingView, Configured):
    """A distributed mutex on one Redis or Valkey server.

    `redis_conn` is a client of redis-py or valkey-py (also a cluster's or a sentinel's) or a URL.
    One object may be used by many threads: `key`, `value` and `release_lock()` are about what the
    calling thread acquired last.

        mutex = RedisMutex(redis.StrictRedis(host="localhost", port=6379, db=1))
        with mutex.acquire_lock("YOUR-MUTEX-KEY"):
            print(mutex.key, mutex.value)
    """

    def _begin(self) -> None:
        self._held: PerThread[Guard] = PerThread()
        self._base: Any = None
        self._ready: Optional[Transport] = None

    def _check_way(self) -> None:
        if self._way == "client" and detection.is_async_client(self.redis):
            raise MutexConfigError("an asyncio client like this one can only be used by redismutex.aio.RedisMutex")
        greenlets = detection.greenlets()
        if self._way == "native" and greenlets:
            raise MutexConfigError(f"{greenlets}: give a client of redis-py or valkey-py instead of a URL")

    @classmethod
    def local(cls, **settings: Any) -> RedisMutex:
        """A mutex on the private server of this user on this machine; see `local_server`."""
        from .local import local_server

        return cls(local_server(), **settings)

    # --- the lock of this thread

    def acquire_lock(
        self,
        mutex_key: KeyLike,
        *,
        block_time: Union[Seconds, AsSet, None] = AS_SET,
        expiry: Union[Seconds, AsSet] = AS_SET,
        blocking: Union[bool, AsSet] = AS_SET,
    ) -> HeldMutex:
        """Acquires the lock of `mutex_key`. Use it as `with mutex.acquire_lock(key):`.

        What it returns reads like this mutex and is about this one lock; leaving its block releases
        it, in whatever thread that happens. For this call only: `block_time`, the longest time to
        wait in seconds (0 tries once, `None` waits forever); `expiry`, how long the lock lasts in
        seconds; `blocking`, whether to wait.

        Raises `BlockTimeExceedError` if it was busy for all of `block_time`, or `MutexLockError` at
        once if `blocking` is off, or if this thread would wait for itself."""
        asked_at, call_has_ended = _core.now(), pool_call_end(sys._getframe().f_back)

        def held(guard: Guard) -> HeldMutex:
            hold = Hold(guard, stack, flow)
            try:
                self._held.add(hold, asked_at, call_has_ended)
                return HeldMutex(self, hold, stack.add(hold))
            except BaseException:
                hold.forget()
                raise

        try:
            name, stack, flow = self._named(mutex_key), self._held.mine(), this_flow()
            if stack.holds:
                stack.begin(name, flow)
            return self._acquire(self._shown(mutex_key, name), name, block_time, expiry, blocking, held)
        except BaseException:
            self._held.note_failure()
            raise

    def release_lock(self) -> RedisMutex:
        """Releases what this thread acquired last; if that is nothing, the one lock that the mutex
        holds outside of a `with` block, if a finished pool call or this context acquired it.
        `MutexUnlockError` if there is nothing to release, `LockLost` if it was no longer ours."""
        self._held.to_release().guard.release()
        return self

    def lock(self) -> RedisMutex:
        """Always fails, because it has no key. Kept with the error of 1.0.0."""
        if self.key is not None:
            raise MutexLockError(f"{self.key!r} is held by this mutex already", self.key)
        raise MutexLockError("there is no key to lock: call acquire_lock(key)")

    def unlock(self) -> RedisMutex:
        """As `release_lock`."""
        return self.release_lock()

    def reset(self) -> None:
        """Forgets what this thread holds without releasing it: the locks stay taken until they
        expire."""
        for guard in self._held.mine().clear():
            guard.leak()

    release = release_lock

    def _current(self) -> Optional[Guard]:
        hold = self._held.mine().innermost(known_flow())
        return None if hold is None else hold.guard

    def __enter__(self) -> RedisMutex:
        self._held.mine().enter(known_flow())
        return self

    def __exit__(
        self,
        kind: Optional[type[BaseException]],
        error: Optional[BaseException],
        trace: Optional[TracebackType],
    ) -> None:
        try:
            guard = self._held.mine().leave()
            if guard is not None:
                guard.release()
        except MutexError as failure:
            after_block(error, failure, self._on_lost)

    # --- locks as objects

    def acquire(
        self,
        key: KeyLike,
        *,
        block_time: Union[Seconds, AsSet, None] = AS_SET,
        expiry: Union[Seconds, AsSet] = AS_SET,
        blocking: Union[bool, AsSet] = AS_SET,
    ) -> Guard:
        """Acquires the lock of `key` and returns a guard, which any thread may release.

        For this call only: `block_time`, the longest time to wait in seconds (0 tries once, `None`
        waits forever); `expiry`, how long the lock lasts in seconds, also less than `block_time`;
        `blocking`, whether to wait.

        Raises `BlockTimeExceedError` if it was busy for all of `block_time`, or `MutexLockError` at
        once if `blocking` is off."""
        name = self._named(key)
        return self._acquire(self._shown(key, name), name, block_time, expiry, blocking, lambda guard: guard)

    def try_acquire(self, key: KeyLike, *, expiry: Union[Seconds, AsSet] = AS_SET) -> Optional[Guard]:
        """Acquires the lock of `key` if it is free: `None` if it is busy. `expiry`: how long the
        lock lasts, in seconds, for this call only."""
        name, token, since = self._named(key), self._token(), _log.now()
        settings = None if expiry is AS_SET else self._native_settings(expiry=expiry)

        def guard(grant: Optional[Grant]) -> Optional[Guard]:
            return None if grant is None else self._guard(self._shown(key, name), grant, since)

        return self._granted(lambda ready: ready.try_acquire(name, token), settings, guard)

    def once(
        self,
        key: KeyLike,
        period: Optional[Seconds] = None,
        *,
        cron: Optional[str] = None,
        tz: Optional[Zone] = None,
        max_late: Optional[Seconds] = None,
        retries: int = 0,
    ) -> Union[Turn, Done]:
        """Begins the run of this period, unless it had its run: exactly one in each `period` by the
        server's clock, on however many hosts.

            turn = mutex.once("report", 3600)
            if turn:
                with turn:
                    make_report()

        `period`: its length in seconds, from 0.01 on; an hour begins at each full hour, a day at
        midnight UTC. `cron`: instead of a period, the line of a crontab, `"5 3 * * *"`; each of its
        times begins a period, in UTC or in the time zone `tz`. `max_late`: how many seconds after
        its time a run may still start; later it is `missed`. `retries`: how many more runs there
        may be in a period after one that failed or whose host died; the others wait for that, for
        up to `block_time`. The lock of `key` is renewed while the run goes on, whatever `renew`
        says.

        Returns `Done` if there was a run, which is false as a condition. Raises
        `BlockTimeExceedError` if an earlier run goes on for all of `block_time`,
        `MutexConfigError` where scripts are refused or several servers vote."""
        name, since, due = self._named(key), _log.now(), when("period", period, cron, tz, max_late)
        count("retries", retries)
        settings: NativeSettings = {**self._native_settings(), "renew": True}

        def turn(begun: Union[Grant, TurnOver]) -> Union[Turn, Done]:
            if isinstance(begun, tuple):
                return skipped(self._shown(key, name), begun)
            return self._begun(Turn(self._shown(key, name), begun, self._on_lost), since, renews=True)

        is_nested = self._is_inside_block_of(name)
        if is_nested:
            # It may still learn that the run had its turn.
            settings["block_time"] = 0.0
        try:
            return self._granted(lambda ready: ready.once(name, due, retries), settings, turn)
        except BlockTimeExceedError:
            if is_nested:
                raise self_wait_error(self._shown(key, name), waits=True) from None
            raise

    def adopt(self, key: KeyLike, value: str) -> Guard:
        """Takes over a lock that is held, by its owner token: one process acquires, another one
        releases.

        The holder hands over `guard.key` and `guard.value` and calls `guard.leak()`; from here on
        this guard renews the lock, if `renew` is on, and releases it. Its fence is a new one.
        `key` may be given with or without the `prefix`.

        The lock gets another owner token, so a value can be adopted once: if a queue delivers a job
        twice, the second worker gets `LockLost`, as does a holder that goes on.

        Raises `LockLost` if the lock of `key` is no longer held under `value`."""
        token, since = checked_value(value), _log.now()

        def adopt(name: Name) -> Guard:
            shown = self._shown(key, name)
            return self._granted(
                lambda ready: ready.adopt(name, token), None, lambda grant: self._guard(shown, grant, since)
            )

        *others, last = self._adoptable(key)
        for name in others:
            with contextlib.suppress(LockLost):
                return adopt(name)
        return adopt(last)

    def locked(self, key: Optional[KeyLike] = None) -> bool:
        """Whether anybody holds the lock of `key`; without a key, of the one that this thread
        holds. Out of date when you read it: to acquire a lock if it is free there is
        `try_acquire`."""
        guard = self._current()
        if key is None:
            return guard is not None and guard.is_valid()
        return self.holder(key) is not None

    def holder(self, key: KeyLike) -> Optional[Holder]:
        """Who holds the lock of `key`, for people and logs; `None` where nobody does."""
        name = self._looked_up(key)
        return Holder._of(self._run(lambda ready: ready.holder(name)))

    def release_by_force(self, key: KeyLike) -> bool:
        """Releases the lock of `key`, no matter who holds it; the next in line gets it. Tells
        whether anybody held it. For emergencies."""
        name = self._looked_up(key)
        return self._run(lambda ready: ready.release_by_force(name))

    # --- within

    def _acquire(
        self,
        key: Key,
        name: Name,
        block_time: Union[Seconds, AsSet, None],
        expiry: Union[Seconds, AsSet],
        blocking: Union[bool, AsSet],
        made: Callable[[Guard], T],
    ) -> T:
        """What `made` makes of the guard."""
        token, since = self._token(), _log.now()
        waits, settings = self._for_one_call(block_time, expiry, blocking)
        if self._is_inside_block_of(name):
            raise self_wait_error(key, waits)

        def work(ready: Transport) -> Optional[Grant]:
            return ready.acquire(name, token) if waits else ready.try_acquire(name, token)

        def guard(grant: Optional[Grant]) -> T:
            if grant is None:
                raise MutexLockError(f"{key!r} is held by someone else", key)
            return made(self._guard(key, grant, since))

        return self._granted(work, settings, guard)

    def _is_inside_block_of(self, name: Name) -> bool:
        """Whether the caller is in a `with` block of this very lock, by whatever mutex object."""
        tokens = enclosing_tokens(name)
        if tokens:
            # A fault is left to the acquisition. A mock answers with something that is no reply.
            with contextlib.suppress(MutexError, TypeError):
                holder = self._run(lambda ready: ready.holder(name))
                return holder is not None and holder[0] in tokens
        return False

    def _granted(
        self, work: Callable[[Transport], G], settings: Optional[NativeSettings], made: Callable[[G], T]
    ) -> T:
        """What `made` makes of the grant that `work` brings. If a signal handler raises an exception
        meanwhile, its traceback knows the grant: so that is given back here."""
        grant = None
        try:
            grant = self._run(work, settings)
            return made(grant)
        except BaseException as error:
            give_back(grant)
            if isinstance(error, MutexError):
                mark_key(error, bool(self._prefix))
            raise

    def _guard(self, key: Key, grant: Grant, since: float) -> Guard:
        return self._begun(Guard(key, grant, self._on_lost), since)

    def _run(self, work: Callable[[Transport], T], settings: Optional[NativeSettings] = None) -> T:
        """Does `work` on the way to the server; `settings`: for this once."""
        ready = self._ready
        if ready is None or self._sockets is not patches.state():
            ready = self._prepare()
        try:
            return work(ready if settings is None else ready.configured(settings))
        except _Forked:
            ready = self._prepare()
            return work(ready if settings is None else ready.configured(settings))

    def _prepare(self) -> Transport:
        """The way to the server, with the settings as they are now; another one in a forked
        child."""
        if self._sockets is not patches.state():
            self._choose()
        if self._server is None:
            ready: Transport = through_client(ClientTransport, self.redis, self._native_settings())
        else:
            settings = self._native_settings()
            self._base = native.mutex_for(self._server, native.owner_of(self.redis), settings)
            ready = self._base.configured(settings)
        self._ready = ready
        return ready

    def _changed(self) -> None:
        self._ready = None
