"""The asyncio guard of a period's run."""

from __future__ import annotations

from datetime import datetime
from typing import Optional

from .._holding.failed_release import keeping_cancellation
from .._keys import Key
from .._runtime.exits import exit_code_of
from .._settings import OnLost
from .._types import AsyncGrant
from ..errors import MutexError
from .aio_guard import Guard
from .turn import checked_exit_code, due_since, is_shutdown


class Turn(Guard):
    """The guard of a period's run; see `redismutex.Turn`.

    Attributes:
        due: The run's due time by the server's clock. It is equal on all hosts, so it identifies
            the run.
    """

    __slots__ = ("_repeats", "due")

    def __init__(self, key: Key, run: AsyncGrant, on_lost: OnLost) -> None:
        super().__init__(key, run, on_lost)
        self.due: datetime = due_since(run)
        self._repeats = False

    async def finish(self, exit_code: int = 0) -> None:
        """Records the exit code and releases the lock; see `redismutex.Turn.finish`.

        Args:
            exit_code: The default, 0, means success, and any other code a failure.
        """
        inner = self._guard_inner
        if inner.is_done:
            inner.raise_released()
        code = checked_exit_code(exit_code)
        try:
            inner.begin_release()
            await inner.grant.note_end(code, True)
        except BaseException as error:
            inner.lacks_record = True
            with keeping_cancellation(error, MutexError):
                await self.release()
            raise
        inner.after_record()
        await self.release()

    async def _release_after(self, error: Optional[BaseException]) -> None:
        code = exit_code_of(error, self._repeats)
        if not is_shutdown(error, code):
            await self.finish(code)
            return
        try:
            await self._guard_inner.grant.note_end(code, False)
        except BaseException:
            self._guard_inner.give_back()
            raise
        await self.release()
