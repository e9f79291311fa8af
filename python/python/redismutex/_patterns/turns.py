"""The iterator that `RedisMutex.repeat` returns."""

from __future__ import annotations

from collections.abc import Iterator

from .._guards.kinds import inner_of
from .._guards.turn import Turn
from .._mutex.blocking import BlockingMutex
from .._runtime.steps import drive
from .attempts import Stopped
from .job import Job


class Turns(Iterator[Turn]):
    """The turns of a repeating job, from `RedisMutex.repeat`. It can go on after an exception."""

    def __init__(self, mutex: BlockingMutex, job: Job) -> None:
        self._mutex = mutex
        self._job = job

    def __next__(self) -> Turn:
        job = self._job
        turn = None
        job.end_turn()
        try:
            while turn is None:
                job.sleep()
                with job.asking():
                    drive(job.recover())
                    turn = self._mutex._once(job.key, *job.request(), job.turn_of)
            return turn
        except Stopped:
            raise StopIteration from None
        except BaseException:
            # If a signal handler has raised, the traceback would keep the turn alive.
            if turn is not None:
                inner_of(turn).give_back()
            raise
