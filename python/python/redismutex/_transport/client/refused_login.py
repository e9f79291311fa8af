"""Keeps the background releases of a client from each trying a login that has just been refused."""

from __future__ import annotations

from typing import Optional

from ... import _core
from ..._log import now

_RETRY_SECONDS = 0.5


class LoginRefusal:
    """The refused login with which the last request of one pool ended, if it did. Each acquire that
    ends so leaves a release behind, because the client may have run it before a retry."""

    _fault: Optional[_core.Fault] = None
    _retry_at: float = 0.0

    def on_reply(self, reply: object) -> None:
        if isinstance(reply, _core.Fault) and reply.is_refused_login():
            self._retry_at = now() + _RETRY_SECONDS
            self._fault = reply
        else:
            self._fault = None

    def instead_of_asking(self) -> Optional[_core.Fault]:
        """The fault that a background release takes as its reply; `None` if it is to be sent."""
        fault = self._fault
        if fault is None or now() < self._retry_at:
            return fault
        # This release tries the login for all others.
        self._retry_at = now() + _RETRY_SECONDS
        return None
