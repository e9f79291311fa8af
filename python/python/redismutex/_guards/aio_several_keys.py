"""The asyncio guard of `acquire_all`."""

from __future__ import annotations

import asyncio
from typing import cast

from .._holding.multi_guard_inner import AllGrants
from .._keys import as_bytes
from .._settings import OnLost, Seconds
from .._types import AsyncGrant
from ..errors import MutexUnavailableError, MutexUnlockError
from .aio_block import AsyncBlock
from .aio_guard import Guard, Lost
from .release_batch import ReleaseBatch
from .several_keys import AcquiredKeys, MultiHolding, Outages


class _AllAsyncGrants(AllGrants[AsyncGrant]):
    """The asyncio counterpart of `AllGrants`."""

    async def wait_lost(self) -> None:
        waiters = [asyncio.ensure_future(guard.grant.wait_lost()) for guard in self._guards]
        try:
            done, _ = await asyncio.wait(waiters, return_when=asyncio.FIRST_COMPLETED)
            await asyncio.gather(*done)
        finally:
            for waiter in waiters:
                waiter.cancel()


class MultiGuard(MultiHolding[Guard], AsyncBlock):
    """The held locks of `acquire_all`. As an `async with` context manager, it releases all of them
    on exit.

    It is lost as soon as any lock is; the others stay held until it is released."""

    def __init__(self, request: AcquiredKeys[Guard], on_lost: OnLost) -> None:
        super().__init__(request, on_lost)
        self._guard_inner.grant = _AllAsyncGrants([guard._guard_inner for guard in self._guards])
        self._waiters: set[asyncio.Future[None]] = set()

    @property
    def lost(self) -> Lost:
        """An event that is set when any lock is lost: `await guard.lost`."""
        return Lost(cast(Guard, self))

    async def extend(self, expiry: Seconds) -> None:
        """Makes every lease last for `expiry` seconds from now; see `Guard.extend`.

        Args:
            expiry: The new length of each lease, in seconds from now.
        """
        # `Lost.wait` then sets its timer by the first key's new deadline, which may be earlier.
        self._cancel_waiters()
        with self._extending():
            for guard in self._guards:
                await guard.extend(expiry)

    async def release(self) -> None:
        """Releases all locks; see `redismutex.MultiGuard.release`.

        If cancelled, the release continues in the background.
        """
        with self._releasing() as failures:
            self._end()
            if batch := ReleaseBatch(self._guard_inner.guards, self._requested):
                batch.report(await batch.release(), failures)
            outages: Outages = {}
            for guard in self._outside(batch, outages):
                try:
                    await guard.release()
                except MutexUnavailableError as outage:
                    outages[as_bytes(guard.key)] = outage
                except MutexUnlockError as failure:
                    failures.append(failure)

    def leak(self) -> None:
        """Stops renewal and leaves all keys locked until their leases end; see `Guard.leak`."""
        self._end()
        for guard in self._guards:
            guard.leak()

    def _enter(self) -> None:
        super()._enter()
        for guard in self._guard_inner.guards:
            if guard.watch is not None:
                guard.watch.follow_this_task()
