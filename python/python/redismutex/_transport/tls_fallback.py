"""Falls back to the user's client where only its TLS library accepts the certificates.

OpenSSL accepts more than rustls: X.509 version 1, a host name in the common name, P-521 keys. The
server's certificate is unknown until a connection is made, so the first answer decides.
"""

from __future__ import annotations

from collections.abc import Generator
from functools import partial
from typing import TYPE_CHECKING, Any, Callable

from .._calls import Call
from .._log import now
from .._redis_py import TlsVerdict
from .._runtime.interrupts import ignoring_errors
from .._types import NativeSettings
from ..errors import MutexConfigError, MutexError, MutexUnavailableError

if TYPE_CHECKING:
    from .._types import AnyTransport


def _new_connection(client: Any) -> Any:
    """A connection with the client's settings but without its slow retries. `None` for a
    cluster."""
    pool = getattr(client, "connection_pool", None)
    return None if pool is None else pool.connection_class(**{**pool.connection_kwargs, "retry": None})


class TlsFallback:
    """A transport that is native, unless the server's first answer shows that it cannot be."""

    def __init__(
        self,
        client: Any,
        native: Callable[[NativeSettings], AnyTransport],
        through: Callable[[], AnyTransport],
        drive: Any,
    ) -> None:
        """`native` and `through` make the two transports. `drive` calls each function that a
        generator yields, blocking or with asyncio."""
        self._drive = drive
        self._client = client
        self._verdict = TlsVerdict(client)
        self._native = native
        self._through = through
        self._chosen: Any = None

    def call(self, call: Call, settings: NativeSettings) -> Any:
        if self._chosen is None:
            if not self._verdict.is_decided:
                return self._drive(self._deciding_call(call, settings))
            self._chosen = self._transport(settings)
        return self._chosen.call(call, settings)

    def _transport(self, settings: NativeSettings) -> AnyTransport:
        return self._through() if self._verdict.refusal else self._native(settings)

    def _deciding_call(self, call: Call, settings: NativeSettings) -> Generator[Callable[[], Any], Any, Any]:
        """Makes `call` natively, and again on the chosen transport if a certificate has ended it."""
        began = now()
        try:
            native = self._native(settings)
        except MutexConfigError as error:
            # rustls has refused the client's own files.
            yield from self._fall_back_if_client_connects(error)
        else:
            try:
                outcome = yield partial(native.call, call, {**settings, "has_tls_fallback": True})
            except MutexUnavailableError as error:
                if not error._is_rejected_certificate:
                    raise
                yield from self._fall_back_if_client_connects(error)
            except MutexError:
                # The server has answered, so the handshake has worked.
                self._verdict.stay_native()
                raise
            else:
                self._verdict.stay_native()
                return outcome
        if block_time := settings["block_time"]:
            settings = {**settings, "block_time": max(block_time - (now() - began), settings["delay"])}
        return (yield partial(self._transport(settings).call, call, settings))

    def _fall_back_if_client_connects(self, error: Exception) -> Generator[Callable[[], Any], Any, None]:
        """If the client cannot connect either, nothing is decided, and the call stays native."""
        with ignoring_errors():
            if (connection := _new_connection(self._client)) is None:
                yield self._client.ping
            else:
                yield connection.connect
                yield connection.disconnect
            self._verdict.fall_back(error)
