"""The mutex for asyncio: the same names, to be awaited."""

from __future__ import annotations

import asyncio
import contextlib
import weakref
from types import TracebackType
from typing import Any, Optional, TypeVar, Union

from . import _log
from ._blocks import after_block, enclosing_tokens, self_wait_error
from ._compat.aio_held_mutex import AwaitedView, HeldMutex
from ._compat.stack import Hold, Stack
from ._keys import Key, KeyLike, Name, mark_key
from ._mutex.aio_guard import Acquisition, Guard, Lost, Turn
from ._mutex.base import Configured, checked_value
from ._redis_py import patches
from ._settings import AS_SET, AsSet, Seconds, count
from ._transport import aio_native, event_loop
from ._transport.aio_native import NativeGrant, NativeTransport
from ._transport.client.aio import ClientGrant, ClientTransport
from ._types import NativeSettings
from .errors import BlockTimeExceedError, LockLost, MutexError, MutexLockError, _Forked
from .guard import Holder
from .periods import Done, Zone, skipped, when

__all__ = ["Acquisition", "Guard", "HeldMutex", "Lost", "RedisMutex", "Turn"]

T = TypeVar("T")
Transport = Union[NativeTransport, ClientTransport]
# A task runs one step after the other: whatever it holds is of one flow.
_TASK = object()


class RedisMutex(AwaitedView, Configured):
    """A distributed mutex on one Redis or Valkey server, for asyncio.

    `redis_conn` is an asyncio client, a client whose connection can be reproduced, or a URL. One
    object may be used by many tasks and loops: `key`, `value` and `release_lock()` are about what
    the running task acquired last.

        mutex = aio.RedisMutex("redis://localhost:6379/1")
        async with mutex.acquire_lock("YOUR-MUTEX-KEY"):
            print(mutex.key, mutex.value)
    """

    def _begin(self) -> None:
        self._stacks: weakref.WeakKeyDictionary[Any, Stack[Guard]] = weakref.WeakKeyDictionary()
        self._ready: Optional[tuple[event_loop.Loop, Transport]] = None

    def _check_way(self) -> None:
        if self._way == "client":
            aio_native.check_awaited(self.redis)

    # --- the lock of this task

    def acquire_lock(
        self,
        mutex_key: KeyLike,
        *,
        block_time: Union[Seconds, AsSet, None] = AS_SET,
        expiry: Union[Seconds, AsSet] = AS_SET,
        blocking: Union[bool, AsSet] = AS_SET,
    ) -> Acquisition[HeldMutex]:
        """Acquires the lock of `mutex_key` for this task: `async with mutex.acquire_lock(key):`.

        The task is the one that calls this, whichever awaits what it returns. The options are those
        of `redismutex.RedisMutex.acquire_lock`."""
        # Now: asyncio.gather and others await it in a task of their own, with which the lock would
        # be gone.
        stack = self._mine()
        return Acquisition(self._acquire_lock(stack, mutex_key, block_time, expiry, blocking))

    async def release_lock(self) -> RedisMutex:
        """Releases what this task acquired last; see `redismutex.RedisMutex.release_lock`."""
        await self._mine().to_release(_TASK).guard.release()
        return self

    release = release_lock
    unlock = release_lock

    def reset(self) -> None:
        """Forgets what this task holds without releasing it: the locks stay taken until they
        expire."""
        for guard in self._mine().clear():
            guard.leak()

    def _current(self) -> Optional[Guard]:
        task = _task()
        stack = None if task is None else self._stacks.get(task)
        hold = None if stack is None else stack.innermost(_TASK)
        return None if hold is None else hold.guard

    async def __aenter__(self) -> RedisMutex:
        self._mine().enter(_TASK)
        return self

    async def __aexit__(
        self,
        kind: Optional[type[BaseException]],
        error: Optional[BaseException],
        trace: Optional[TracebackType],
    ) -> None:
        try:
            guard = self._mine().leave()
            if guard is not None:
                await guard.release()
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
    ) -> Acquisition[Guard]:
        """Acquires the lock of `key`: `guard = await mutex.acquire(key)` or `async with
        mutex.acquire(key):`.

        The options are those of `redismutex.RedisMutex.acquire`.
        """
        return Acquisition(self._acquire(key, block_time, expiry, blocking))

    async def try_acquire(self, key: KeyLike, *, expiry: Union[Seconds, AsSet] = AS_SET) -> Optional[Guard]:
        """Acquires the lock of `key` if it is free: `None` if it is busy. `expiry`: how long the
        lock lasts, in seconds, for this call only."""
        name, token, since = self._named(key), self._token(), _log.now()
        settings = None if expiry is AS_SET else self._native_settings(expiry=expiry)
        grant = await self._granted(name, token, False, settings)
        return None if grant is None else self._guard(self._shown(key, name), grant, since)

    async def once(
        self,
        key: KeyLike,
        period: Optional[Seconds] = None,
        *,
        cron: Optional[str] = None,
        tz: Optional[Zone] = None,
        max_late: Optional[Seconds] = None,
        retries: int = 0,
    ) -> Union[Turn, Done]:
        """Begins the run of this period, unless it had its run; see `redismutex.RedisMutex.once`.

        turn = await mutex.once("report", 3600)
        if turn:
            async with turn:
                await make_report()
        """
        name, since, due = self._named(key), _log.now(), when("period", period, cron, tz, max_late)
        count("retries", retries)
        settings: NativeSettings = {**self._native_settings(), "renew": True}
        is_nested = await self._is_inside_block_of(name)
        if is_nested:
            # It may still learn that the run had its turn.
            settings["block_time"] = 0.0
        try:
            begun = await self._transport().configured(settings).once(name, due, retries)
        except MutexError as error:
            mark_key(error, bool(self._prefix))
            if is_nested and isinstance(error, BlockTimeExceedError):
                raise self_wait_error(self._shown(key, name), waits=True) from None
            raise
        if isinstance(begun, tuple):
            return skipped(self._shown(key, name), begun)
        return self._begun(Turn(self._shown(key, name), begun, self._on_lost), since, renews=True)

    def adopt(self, key: KeyLike, value: str) -> Acquisition[Guard]:
        """Takes over a lock that is held, by its owner token: `await` it or enter it with `async
        with`; see `redismutex.RedisMutex.adopt`."""
        return Acquisition(self._adopt(key, checked_value(value)))

    async def locked(self, key: Optional[KeyLike] = None) -> bool:
        """Whether anybody holds the lock of `key`; without a key, of the one that this task
        holds."""
        return self.is_valid() if key is None else await self.holder(key) is not None

    async def holder(self, key: KeyLike) -> Optional[Holder]:
        """Who holds the lock of `key`, for people and logs; `None` where nobody does."""
        return Holder._of(await self._transport().holder(self._looked_up(key)))

    async def release_by_force(self, key: KeyLike) -> bool:
        """Releases the lock of `key`, no matter who holds it. Returns whether anybody held it. For
        emergencies."""
        return await self._transport().release_by_force(self._looked_up(key))

    # --- within

    async def _adopt(self, key: KeyLike, value: str) -> Guard:
        since = _log.now()

        async def adopt(name: Name) -> Guard:
            return self._guard(self._shown(key, name), await self._transport().adopt(name, value), since)

        *others, last = self._adoptable(key)
        for name in others:
            with contextlib.suppress(LockLost):
                return await adopt(name)
        try:
            return await adopt(last)
        except MutexError as error:
            mark_key(error, bool(self._prefix))
            raise

    async def _acquire_lock(
        self,
        stack: Stack[Guard],
        key: KeyLike,
        block_time: Union[Seconds, AsSet, None],
        expiry: Union[Seconds, AsSet],
        blocking: Union[bool, AsSet],
    ) -> HeldMutex:
        stack.begin(self._named(key), _TASK)
        guard = await self._acquire(key, block_time, expiry, blocking)
        hold = Hold(guard, stack, _TASK)
        return HeldMutex(self, hold, stack.add(hold))

    async def _acquire(
        self,
        key: KeyLike,
        block_time: Union[Seconds, AsSet, None],
        expiry: Union[Seconds, AsSet],
        blocking: Union[bool, AsSet],
    ) -> Guard:
        name, token, since = self._named(key), self._token(), _log.now()
        waits, settings = self._for_one_call(block_time, expiry, blocking)
        shown = self._shown(key, name)
        if await self._is_inside_block_of(name):
            raise self_wait_error(shown, waits)
        try:
            grant = await self._granted(name, token, waits, settings)
        except _Forked:
            self._ready = None
            grant = await self._granted(name, token, waits, settings)
        if grant is None:
            raise MutexLockError(f"{shown!r} is held by someone else", shown)
        return self._guard(shown, grant, since)

    async def _is_inside_block_of(self, name: Name) -> bool:
        """Whether this task is in an `async with` block of this very lock, by whatever mutex."""
        tokens = enclosing_tokens(name)
        if tokens:
            # A fault is left to the acquisition. A mock answers with something that is no reply.
            with contextlib.suppress(MutexError, TypeError):
                holder = await self._transport().holder(name)
                return holder is not None and holder[0] in tokens
        return False

    async def _granted(
        self, name: Name, token: Optional[str], waits: bool, settings: Optional[NativeSettings]
    ) -> Union[NativeGrant, ClientGrant, None]:
        transport = self._transport()
        if settings is not None:
            transport = transport.configured(settings)
        try:
            return await (transport.acquire(name, token) if waits else transport.try_acquire(name, token))
        except MutexError as error:
            mark_key(error, bool(self._prefix))
            raise

    def _guard(self, key: Key, grant: Union[NativeGrant, ClientGrant], since: float) -> Guard:
        return self._begun(Guard(key, grant, self._on_lost), since)

    def _transport(self) -> Transport:
        """The way to the server, with the settings as they are now, for the running loop."""
        loop = event_loop.current()
        if self._sockets is not patches.state():
            self._choose()
        # Once: another thread's loop may change it at any time.
        ready = self._ready
        if ready is not None and ready[0] is loop:
            return ready[1]
        settings = self._native_settings()
        if self._server is None:
            transport: Transport = aio_native.through(self.redis, settings)
        else:
            transport = aio_native.to_server(loop, self._server, settings)
        self._ready = (loop, transport)
        return transport

    def _changed(self) -> None:
        self._ready = None

    def _mine(self) -> Stack[Guard]:
        task = _task()
        if task is None:
            event_loop.running()
            raise RuntimeError("there is no task here to hold a lock: use a guard, of acquire(key)")
        stack = self._stacks.get(task)
        if stack is None:
            stack = self._stacks[task] = Stack()
        return stack


def _task() -> Optional[asyncio.Task[Any]]:
    """The running task; `None` outside of an event loop too."""
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None
