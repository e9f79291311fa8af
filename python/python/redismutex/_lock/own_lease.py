"""The lease that a `Lock` object has acquired itself, and the retries of its failed release."""

from __future__ import annotations

from collections.abc import Generator
from dataclasses import dataclass
from functools import partial
from typing import Callable

from .. import _calls, _log
from .._keys import Name
from .._transport.client.commands import Action
from .._types import NewLease
from ..errors import MutexError, MutexUnavailableError

_RETRY_PAUSE_SECONDS = 0.5


@dataclass
class OwnLease:
    """A lease whose token `acquire` drew. Only its release may be repeated: a user's token can look
    the same, and yet be that of the next holder too. Times are by `_log.now`."""

    key: Name
    token: bytes
    min_hold_end: float
    end: float
    #: Whether a release has failed, and was left to the background.
    is_given_up: bool = False

    def retry_release(self, call: Callable[[_calls.Call], object]) -> Generator[Action, object, None]:
        """Repeats the release until the server answers or the lease ends."""
        while (now := _log.now()) < self.end:
            change = NewLease(self.token.decode(), max(self.min_hold_end - now, 0.0) or None)
            try:
                yield partial(call, _calls.Write(self.key, change, 0.0))
                return
            except MutexError as error:
                if not isinstance(error, MutexUnavailableError):
                    return
            yield _RETRY_PAUSE_SECONDS
