"""Locks through the user's own client, whether that blocks or is awaited.

Knows what is asked for and whose a lock is. Must not know how anything is run: a method returns
what `_drive` makes of a generator, the result or what is awaited for it.
"""

from __future__ import annotations

import os
import uuid
from collections.abc import Generator
from typing import Any, Callable, Optional, Protocol

from ... import _core
from ..._keys import Name
from ..._types import NativeSettings, When
from ...errors import LockLost, MutexUnlockError
from . import commands
from .commands import Dialect, Todo
from .waiters import ring

Work = Generator[Todo, Any, Any]


class Transport:
    """Acquires through one client."""

    def __init__(self, client: Any, settings: NativeSettings, dialect: Optional[Dialect] = None) -> None:
        self._dialect = dialect or Dialect(client)
        self._settings = settings

    def configured(self, settings: NativeSettings) -> Any:
        """The same way with other settings."""
        return type(self)(self._dialect.client, settings, self._dialect)

    def acquire(self, key: Name, token: Optional[str] = None) -> Any:
        return self._acquire(key, token, self._settings)

    def adopt(self, key: Name, token: str) -> Any:
        return self._acquire(key, None, self._once_tried(), token)

    def once(self, key: Name, when: When, retries: int) -> Any:
        value = str(uuid.uuid4())
        return self._run(key, value, _core.Once(key, value, self._settings, when, retries), self._settings)

    def holder(self, key: Name) -> Any:
        return self._drive(commands.holder(self._dialect, key))

    def release_by_force(self, key: Name) -> Any:
        return self._drive(commands.release_by_force(self._dialect, key))

    def _once_tried(self) -> NativeSettings:
        return {**self._settings, "block_time": 0.0}

    def _acquire(
        self, key: Name, token: Optional[str], settings: NativeSettings, giver: Optional[str] = None
    ) -> Any:
        """`giver`: takes over the lock that stands under this owner token."""
        value = token or str(uuid.uuid4())
        acquisition = _core.Acquisition(key, value, settings, self._dialect.has_queue, giver)
        return self._run(key, value, acquisition, settings)

    def _run(self, key: Name, value: str, wanted: commands.Wanted, settings: NativeSettings) -> Any:
        """Drives `wanted` to its end and returns the lock, or the other result that it may have."""
        raise NotImplementedError

    def _drive(self, work: Work) -> Any:
        raise NotImplementedError


class Renewing(Protocol):
    """What renews a lock in the background."""

    def move(self, pause: float) -> None:
        """The next renewal is due in `pause` seconds."""

    def cancel(self) -> None: ...


class Grant:
    """A lock that is held through a client."""

    def __init__(
        self,
        dialect: Dialect,
        grant: _core.Grant,
        key: Name,
        renewing: Optional[Renewing],
        owe: Callable[[_core.Release], None],
    ) -> None:
        """`owe`: has the background see to a release, without any I/O: the interpreter may be
        anywhere. May not know this object."""
        self._dialect = dialect
        self._grant = grant
        self._key = key
        self._renewing = renewing
        self._process = process = os.getpid()
        self.value: str = grant.token
        self.fence: Optional[int] = grant.fence
        self.due: Optional[float] = grant.due
        self.renewal_fault: Callable[[], Optional[str]] = grant.renewal_fault
        self.remaining: Callable[[], float] = grant.remaining
        self.is_valid: Callable[[], bool] = grant.is_valid
        self.is_lost: Callable[[], bool] = grant.is_lost

        def give_back() -> None:
            if process == os.getpid():
                # From here on nothing is renewed.
                owe(grant.release())

        self._done = False
        self._unreleased = _core.Finalizer(give_back)

    def extend(self, expiry: float) -> Any:
        return self._drive(self._extend(expiry))

    def note_end(self, exit_code: int) -> Any:
        """Tells the server how the run went that began under this lock."""
        return self._drive(self._note_end(exit_code))

    def release(self) -> Any:
        return self._drive(self._release())

    def leak(self) -> None:
        self._end()
        self._unreleased.cancel()
        self._grant.leak()

    def give_back(self) -> None:
        """In the background, unless it is released."""
        self._done = True
        self._unreleased.run()

    def _extend(self, expiry: float) -> Work:
        self._check()
        if (yield from commands.run(self._dialect, self._grant.extend(expiry))) is None:
            raise LockLost(f"{self._key!r} is no longer ours", self._key)
        if self._renewing is not None:
            # It may last for less than the renewal was planned for.
            self._renewing.move(self._grant.renewal_due())

    def _note_end(self, exit_code: int) -> Work:
        self._check()
        yield from commands.run(self._dialect, self._grant.note_end(exit_code))

    def _release(self) -> Work:
        self._check()
        self._end()
        try:
            yield from commands.run(self._dialect, self._grant.release())
            self._unreleased.cancel()
        except MutexUnlockError:
            self._unreleased.cancel()
            raise
        except BaseException:
            self._unreleased.run()
            raise
        finally:
            ring(self._dialect.client, self._key)

    def _end(self) -> None:
        self._done = True
        if self._renewing is not None:
            self._renewing.cancel()

    def _check(self) -> None:
        if self._process != os.getpid():
            raise LockLost(f"{self._key!r} is held by the parent process, not by this one", self._key)
        if self._done:
            raise MutexUnlockError(f"{self._key!r} was released already", self._key)

    def _drive(self, work: Work) -> Any:
        raise NotImplementedError
