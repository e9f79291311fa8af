"""The native transport for asyncio, and its fallbacks to the client transport."""

from __future__ import annotations

from functools import partial
from typing import Any, Callable, Optional, Union

from .. import _core
from .._keys import Name
from .._redis_py import detection
from .._redis_py.tls_fallback import AsyncTlsFallback
from .._settings import NO_FAILOVER, refuse_through_client
from .._types import (
    ComputedResult,
    FailoverSettings,
    HolderParts,
    NativeSettings,
    Schedule,
    ServerConfig,
    SkippedRun,
    StoredResult,
)
from ..errors import MutexConfigError
from .adapters import ProxyTransport, through_client, with_key_mapping
from .client.aio import ClientTransport
from .event_loop import LoopConnections


class NativeTransport:
    """Runs lock operations on one event loop's native connection."""

    def __init__(self, loop: LoopConnections, server: ServerConfig, settings: NativeSettings) -> None:
        self._loop = loop
        self._server = server
        self._mutex = loop.mutex_for(server, settings).configured(settings)

    def configured(self, settings: NativeSettings) -> NativeTransport:
        return NativeTransport(self._loop, self._server, settings)

    async def acquire(self, key: Name, token: Optional[str], waits: bool) -> NativeGrant:
        return NativeGrant(self._loop, await self._loop.run(self._mutex.acquire(key, token, waits)))

    async def try_acquire(self, key: Name, token: Optional[str]) -> Optional[NativeGrant]:
        guard = await self._loop.run(self._mutex.try_acquire(key, token))
        return None if guard is None else NativeGrant(self._loop, guard)

    async def acquire_all(self, keys: list[Name], token: Optional[str]) -> list[NativeGrant]:
        guards = await self._loop.run(self._mutex.acquire_all(keys, token))
        return [NativeGrant(self._loop, guard) for guard in guards]

    async def adopt(self, key: Name, token: str) -> NativeGrant:
        return NativeGrant(self._loop, await self._loop.run(self._mutex.adopt(key, token)))

    async def once(self, key: Name, when: Schedule, retries: int) -> Union[NativeGrant, SkippedRun]:
        begun = await self._loop.run(self._mutex.once(key, when, retries))
        return begun if isinstance(begun, tuple) else NativeGrant(self._loop, begun)

    async def join_flight(self, key: Name) -> Union[NativeGrant, StoredResult]:
        joined = await self._loop.run(self._mutex.join_flight(key))
        return joined if isinstance(joined, tuple) else NativeGrant(self._loop, joined)

    async def store_result(self, key: Name, computed: ComputedResult) -> None:
        await self._loop.run(self._mutex.store_result(key, computed))

    async def holder(self, key: Name) -> Optional[HolderParts]:
        parts: Optional[HolderParts] = await self._loop.run(self._mutex.holder(key))
        return parts

    async def release_by_force(self, key: Name) -> bool:
        return bool(await self._loop.run(self._mutex.release_by_force(key)))


class NativeGrant:
    """Adapts a `_core.AsyncGuard` to the `AsyncGrant` protocol."""

    def __init__(self, loop: LoopConnections, guard: _core.AsyncGuard) -> None:
        self._loop = loop
        self._guard = guard
        self.value: str = guard.value
        self.fence: Optional[int] = guard.fence
        self.due: Optional[float] = guard.due
        self.renewal_fault: Callable[[], Optional[str]] = guard.renewal_fault
        self.remaining: Callable[[], float] = guard.remaining
        self.valid_for: Callable[[], float] = guard.valid_for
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
