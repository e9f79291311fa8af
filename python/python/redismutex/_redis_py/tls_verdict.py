"""Remembers whether a native connection accepts the certificates that a client accepts."""

from __future__ import annotations

import weakref
from typing import Any, Optional

from .._log import cause_of
from .._types import ServerConfig
from . import fallback_log, reasons
from .pools import pool_of

# For each pool that was probed: why the native connection fails, or `None` if it works.
_refusals: weakref.WeakKeyDictionary[Any, Optional[str]] = weakref.WeakKeyDictionary()


class TlsVerdict:
    """The result of the first native handshake. All clients of one pool share it."""

    def __init__(self, client: Any) -> None:
        self._client = client

    @property
    def is_decided(self) -> bool:
        return pool_of(self._client) in _refusals

    @property
    def refusal(self) -> Optional[str]:
        """Why the native connection failed although the client connected; `None` if it has not."""
        return _refusals.get(pool_of(self._client))

    def stay_native(self) -> None:
        _refusals[pool_of(self._client)] = None

    def fall_back(self, error: Exception) -> None:
        """Records and logs the `error` of the native connection, unless another probe was first."""
        if not self.is_decided:
            text = f"only its TLS library accepts the certificates: {cause_of(error)}"
            reason = _refusals[pool_of(self._client)] = reasons.with_remedy(text, "replace the certificate")
            fallback_log.report(self._client, reason)


def has_fallen_back(server: Optional[ServerConfig]) -> bool:
    """Whether the native TLS handshake has failed where the client's succeeded."""
    client = server and server["fallback"]
    return client is not None and TlsVerdict(client).refusal is not None


def may_fall_back(server: ServerConfig) -> bool:
    """Whether the server's locks may go through the client, now or after the first handshake."""
    if server["fallback"] is None:
        return False
    verdict = TlsVerdict(server["fallback"])
    return not verdict.is_decided or verdict.refusal is not None
