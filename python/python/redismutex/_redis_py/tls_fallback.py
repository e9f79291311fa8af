"""Falls back to the user's client where only its TLS library accepts the certificates.

OpenSSL accepts more than rustls: X.509 version 1, a host name in the common name, P-521 keys. The
server's certificate is unknown until a connection is made, so the first request decides.
"""

from __future__ import annotations

import weakref
from collections.abc import Generator
from contextlib import suppress
from functools import partial
from typing import Any, Callable, Optional

from .._calls import AcquireAll, Call, Inspect
from .._log import logger
from .._types import NativeSettings
from ..errors import MutexConfigError, MutexUnavailableError

MakeTransport = Callable[[NativeSettings], Any]

# For each pool that was probed: why the native connection fails, or `None` if it works.
_refusals: weakref.WeakKeyDictionary[Any, Optional[str]] = weakref.WeakKeyDictionary()


def _pool(client: Any) -> Any:
    return getattr(client, "connection_pool", None) or client.nodes_manager


def _new_connection(client: Any) -> Any:
    """A connection with the client's settings but without its slow retries. `None` for a
    cluster."""
    pool = getattr(client, "connection_pool", None)
    return None if pool is None else pool.connection_class(**{**pool.connection_kwargs, "retry": None})


def is_decided(client: Any) -> bool:
    return _pool(client) in _refusals


def refusal(client: Any) -> Optional[str]:
    """Why the native connection failed although `client` connected; `None` if it has not."""
    return _refusals.get(_pool(client))


class TlsFallback:
    """A blocking transport that probes the native connection before its first request."""

    def __init__(
        self, client: Any, native: MakeTransport, through: MakeTransport, settings: NativeSettings, drive: Any
    ) -> None:
        """`drive` runs a generator of actions, as for the client transport."""
        self._drive = drive
        self._client = client
        self._native = native
        self._through = through
        self._settings = settings
        self._chosen: Any = None

    def configured(self, settings: NativeSettings) -> TlsFallback:
        return type(self)(self._client, self._native, self._through, settings, self._drive)

    def call(self, call: Call) -> Any:
        if self._chosen is None and not is_decided(self._client):
            self._drive(self._probe(call))
        return self._transport().call(call)

    def _transport(self) -> Any:
        if not is_decided(self._client):
            return self._native(self._settings)
        if self._chosen is None:
            self._chosen = (self._through if refusal(self._client) else self._native)(self._settings)
        return self._chosen

    def _probe(self, call: Call) -> Generator[Callable[[], Any], Any, None]:
        probe = None
        try:
            probe = self._native(self._settings)
            yield partial(probe.call, Inspect(call.keys[0] if isinstance(call, AcquireAll) else call.key))
        except (MutexConfigError, MutexUnavailableError) as error:
            if self._is_about_tls(error, probe):
                # If the client cannot connect either, stay native, so that its error is raised.
                with suppress(Exception):
                    if (connection := _new_connection(self._client)) is None:
                        yield self._client.ping
                    else:
                        yield connection.connect
                        yield connection.disconnect
                    self._fall_back(error)
        else:
            _refusals[_pool(self._client)] = None

    def _is_about_tls(self, error: Exception, probe: Any) -> bool:
        """Whether `error` is about certificates. `probe` is the native transport, if it was
        built."""
        if probe is not None and isinstance(error, MutexConfigError):
            # The server itself refused the request, so the handshake worked.
            _refusals[_pool(self._client)] = None
            return False
        # Match only rejected certificates, because a reset during the handshake may be transient.
        return probe is None or any(it in str(error) for it in ("TLS: invalid peer", "HandshakeFailure"))

    def _fall_back(self, error: Exception) -> None:
        if not is_decided(self._client):
            _refusals[_pool(self._client)] = f"only its TLS library accepts the certificates: {error}"
            logger.warning("locks go through the client: %s", refusal(self._client))


class AsyncTlsFallback(TlsFallback):
    """The asyncio counterpart of `TlsFallback`."""

    async def call(self, call: Call) -> Any:
        if self._chosen is None and not is_decided(self._client):
            await self._drive(self._probe(call))
        return await self._transport().call(call)
