"""The iterator that `aio.RedisMutex.repeat` returns."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

from .._guards.aio_turn import Turn
from .._runtime.aio_steps import drive
from .job import Job

if TYPE_CHECKING:
    from ..aio import RedisMutex


class Turns(AsyncIterator[Turn]):
    """The turns of a repeating job, from `RedisMutex.repeat`.

    The iteration can go on after an exception or a cancellation.
    """

    def __init__(self, mutex: RedisMutex, job: Job) -> None:
        self._mutex = mutex
        self._job = job

    async def __anext__(self) -> Turn:
        job = self._job
        job.end_turn()
        while True:
            await asyncio.sleep(job.delay_left())
            with job.asking():
                await drive(job.recover())
                if turn := job.turn_of(await self._mutex._once(job.key, *job.request())):
                    return turn
