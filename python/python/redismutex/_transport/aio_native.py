"""The native transport for asyncio, and its fallbacks to the client transport."""

from __future__ import annotations

from functools import partial
from typing import Any, Callable, Optional, Union

from .. import _core
from .._calls import Call
from .._redis_py import detection
from .._redis_py.tls_fallback import AsyncTlsFallback
from .._settings import NO_FAILOVER, refuse_through_client
from .._types import FailoverSettings, NativeSettings, ServerConfig
from ..errors import MutexConfigError
from .adapters import ProxyTransport, through_client, with_key_mapping
from .client.aio import ClientTransport, drive
from .event_loop import LoopConnections


class NativeTransport:
    """Runs lock operations on one event loop's native connection."""

    def __init__(self, loop: LoopConnections, server: ServerConfig, settings: NativeSettings) -> None:
        self._loop = loop
        self._server = server
        self._mutex = loop.mutex_for(server, settings).configured(settings)

    def configured(self, settings: NativeSettings) -> NativeTransport:
        return NativeTransport(self._loop, self._server, settings)

    async def call(self, call: Call) -> Any:
        outcome = await self._loop.run(self._mutex.call(call))
        if isinstance(outcome, _core.AsyncGuard):
            return NativeGrant(self._loop, outcome)
        return [NativeGrant(self._loop, guard) for guard in outcome] if isinstance(outcome, list) else outcome


class NativeGrant:
    """Adapts a `_core.AsyncGuard` to the `AsyncGrant` protocol."""

    def __init__(self, loop: LoopConnections, guard: _core.AsyncGuard) -> None:
        self._loop = loop
        self._guard = guard
        self.value: str = guard.value
        self.fence: Optional[int] = guard.fence
        self.due: Optional[float] = guard.due
        self.observe: Callable[[_core.EventQueue, int], None] = guard.observe
        self.remaining: Callable[[], float] = guard.remaining
        self.valid_for: Callable[[], float] = guard.valid_for
        self.keep_for: Callable[[float], None] = guard.keep_for
        self.is_valid: Callable[[], bool] = guard.is_valid
        self.is_lost: Callable[[], bool] = guard.is_lost
        self.leak: Callable[[], None] = guard.leak
        self.give_back: Callable[[], None] = guard.give_back

    async def wait_lost(self) -> None:
        await self._loop.run(self._guard.lost())

    async def extend(self, expiry: float) -> None:
        await self._loop.run(self._guard.extend(expiry))

    async def downgrade(self) -> None:
        try:
            await self._loop.run(self._guard.downgrade())
        finally:
            # A cancellation may arrive after the downgrade has succeeded.
            self.value, self.fence = self._guard.value, self._guard.fence

    async def note_end(self, exit_code: int) -> None:
        await self._loop.run(self._guard.note_end(exit_code))

    async def release(self) -> None:
        await self._loop.run(self._guard.release())


def to_server(loop: LoopConnections, server: ServerConfig, settings: NativeSettings) -> Any:
    """The native transport to `server`, wrapped for a context-local proxy or a TLS fallback."""
    if server["proxy"] is not None:
        return ProxyTransport(server["proxy"], partial(_for_proxied_client, loop, server["failover"]), settings)
    client, native = server["fallback"], partial(NativeTransport, loop, server)
    if client is not None and detection.is_async_client(client):
        return AsyncTlsFallback(
            client,
            native,
            lambda settings: with_key_mapping(ClientTransport(client, settings), server["names"]),
            settings,
            drive,
        )
    return native(settings)


def through(client: Any, settings: NativeSettings) -> Any:
    return through_client(_awaited, client, settings)


def require_async_client(client: Any) -> None:
    """Raises `MutexConfigError` for a client whose commands cannot be awaited."""
    if not detection.is_async_client(client):
        raise MutexConfigError(
            "a client like this one would block the event loop: give one of redis.asyncio or valkey.asyncio"
        )


def _for_proxied_client(
    loop: LoopConnections, failover: FailoverSettings, client: Any, settings: NativeSettings
) -> Any:
    found: Union[ServerConfig, detection.UnsupportedClient] = detection.from_client(
        client, falls_back=failover == NO_FAILOVER
    )
    if isinstance(found, detection.UnsupportedClient):
        refuse_through_client(failover, found.reason)
        return through(client, settings)
    return to_server(loop, {**found, "failover": failover}, settings)


def _awaited(client: Any, settings: NativeSettings) -> ClientTransport:
    require_async_client(client)
    return ClientTransport(client, settings)
