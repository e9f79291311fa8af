"""Falls back to the user's client where only its TLS library accepts the certificates.

OpenSSL accepts more than rustls: X.509 version 1, a host name in the common name, P-521 keys. The
server's certificate is unknown until a connection is made, so the first answer decides.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Callable, Optional

from .._calls import STOP_POLL_SECONDS, AcquireAll, Call, Inspect, fails_fast, retry_seconds
from .._keys import Name, as_bytes
from .._log import now
from .._redis_py import TlsVerdict
from .._runtime.interrupts import ignoring_errors
from .._runtime.wait_log import wait_log
from .._types import NativeSettings
from ..errors import MutexConfigError, MutexUnavailableError
from .young_wait import send

if TYPE_CHECKING:
    from .._types import AnyTransport


def _new_connection(client: Any) -> Any:
    """A connection with the client's settings but without its slow retries. `None` for a
    cluster."""
    pool = getattr(client, "connection_pool", None)
    return None if pool is None else pool.connection_class(**{**pool.connection_kwargs, "retry": None})


class TlsFallback:
    """A blocking transport that probes the native connection before its first request."""

    def __init__(
        self,
        client: Any,
        native: Callable[[NativeSettings], AnyTransport],
        through: Callable[[], AnyTransport],
        drive: Any,
        place: object,
    ) -> None:
        """`native` and `through` make the two transports. `place` is the result of `wait_place`.

        `drive` runs a generator of actions, blocking or with asyncio: it calls each function that is
        yielded, and sleeps for each number of seconds."""
        self._place = place
        self._drive = drive
        self._client = client
        self._verdict = TlsVerdict(client)
        self._native = native
        self._through = through
        self._chosen: Any = None

    def call(self, call: Call, settings: NativeSettings) -> Any:
        if self._chosen is None:
            if fails_fast(call, settings) and not self._verdict.is_decided:
                with self._call_as_probe():
                    return send(self._native(settings), call, settings)
            # Unless the call has returned above, a probe has to decide.
            settings = self._drive(self._choose(call, settings))
        return send(self._chosen, call, settings)

    @contextmanager
    def _call_as_probe(self) -> Iterator[None]:
        """Surrounds a call that is its own probe, so that the core can skip a silent server.
        Swallows an error that may be about certificates, which `_choose` then finds again."""
        try:
            yield
        except MutexConfigError:
            pass
        except MutexUnavailableError as error:
            if not _rejects_certificate(error):
                raise
        else:
            self._verdict.stay_native()

    def _choose(self, call: Call, given: NativeSettings) -> Generator[Any, Any, NativeSettings]:
        """Probes for as long as `call` would retry in an outage, and chooses the transport. Returns
        the settings with the rest of `block_time`."""
        settings = given
        began = now()
        try:
            while not self._verdict.is_decided:
                error = yield from self._probe(call, given)
                if error is None or self._verdict.is_decided:
                    break
                if not isinstance(error, MutexUnavailableError):
                    raise error
                until = began + retry_seconds(call, given, error)
                if now() >= until:
                    raise error
                wait_log().set_fault(self, (self._place, as_bytes(_key(call))), str(error))
                yield from _sleep_until(min(now() + max(settings["delay"], STOP_POLL_SECONDS), until), call)
                settings = {**settings, "block_time": max(until - now(), settings["delay"])}
        finally:
            wait_log().clear_fault(self)
        self._chosen = self._through() if self._verdict.refusal else self._native(given)
        return settings

    def _probe(
        self, call: Call, settings: NativeSettings
    ) -> Generator[Callable[[], Any], Any, Optional[Exception]]:
        """Sends one native request, and returns its error."""
        probe = None
        try:
            probe = self._native(settings)
            yield partial(probe.call, Inspect(_key(call)), settings)
        except (MutexConfigError, MutexUnavailableError) as error:
            if probe is not None and isinstance(error, MutexConfigError):
                # The server itself refused the request, so the handshake worked.
                self._verdict.stay_native()
            elif probe is None or _rejects_certificate(error):
                # Without a `probe`, rustls has refused the client's own files.
                yield from self._fall_back_if_client_connects(error)
            return error
        self._verdict.stay_native()
        return None

    def _fall_back_if_client_connects(self, error: Exception) -> Generator[Callable[[], Any], Any, None]:
        """If the client cannot connect either, nothing is decided, so that `error` is raised."""
        with ignoring_errors():
            if (connection := _new_connection(self._client)) is None:
                yield self._client.ping
            else:
                yield connection.connect
                yield connection.disconnect
            self._verdict.fall_back(error)


class AsyncTlsFallback(TlsFallback):
    """The asyncio counterpart of `TlsFallback`."""

    async def call(self, call: Call, settings: NativeSettings) -> Any:
        if self._chosen is None:
            if fails_fast(call, settings) and not self._verdict.is_decided:
                with self._call_as_probe():
                    return await self._native(settings).call(call, settings)
            # Unless the call has returned above, a probe has to decide.
            settings = await self._drive(self._choose(call, settings))
        return await self._chosen.call(call, settings)


def _sleep_until(until: float, call: Call) -> Generator[Any, Any, None]:
    while (left := until - now()) > 0:
        if check_stop := getattr(call, "check_stop", None):
            yield check_stop
        yield min(left, STOP_POLL_SECONDS)


def _rejects_certificate(error: Exception) -> bool:
    return isinstance(error, MutexUnavailableError) and error._is_rejected_certificate


def _key(call: Call) -> Name:
    return call.keys[0] if isinstance(call, AcquireAll) else call.key
