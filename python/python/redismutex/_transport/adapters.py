"""Transports that do as a client does: they call keys what it calls them, and go where it goes.

Knows what has to be settled before each request. Must not know how a request is made.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any, Callable, Optional

from .._keys import Name
from .._redis_py import overrides, proxies
from .._types import NativeSettings, When


class Renaming:
    """A transport, blocking or awaited, by the names that a client gives its keys."""

    def __init__(self, transport: Any, names: Callable[[Name], bytes]) -> None:
        self._transport = transport
        self._names = names

    def configured(self, settings: NativeSettings) -> Renaming:
        return Renaming(self._transport.configured(settings), self._names)

    def acquire(self, key: Name, token: Optional[str] = None) -> Any:
        return self._transport.acquire(self._names(key), token)

    def try_acquire(self, key: Name, token: Optional[str] = None) -> Any:
        return self._transport.try_acquire(self._names(key), token)

    def adopt(self, key: Name, token: str) -> Any:
        return self._transport.adopt(self._names(key), token)

    def once(self, key: Name, when: When, retries: int) -> Any:
        return self._transport.once(self._names(key), when, retries)

    def holder(self, key: Name) -> Any:
        return self._transport.holder(self._names(key))

    def release_by_force(self, key: Name) -> Any:
        return self._transport.release_by_force(self._names(key))


def renaming(transport: Any, names: Optional[Callable[[Name], bytes]]) -> Any:
    return transport if names is None else Renaming(transport, names)


class ByContext:
    """Goes by the client that a proxy stands for in the context of each request."""

    def __init__(self, proxy: Any, way_to: Callable[[Any, Any], Any], settings: Any = None) -> None:
        self._proxy = proxy
        self._way_to = way_to
        # One mutex may serve several applications, in several threads at once.
        self._way = lru_cache(maxsize=32)(lambda client: way_to(client, settings))

    def configured(self, settings: NativeSettings) -> ByContext:
        return ByContext(self._proxy, self._way_to, settings)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._way(proxies.behind(self._proxy)), name)


def through_client(transport: Callable[[Any, NativeSettings], Any], client: Any, settings: NativeSettings) -> Any:
    """A transport that sends its commands by `client`."""
    if proxies.depends_on_context(client):
        return ByContext(client, lambda one, _: through_client(transport, one, settings), settings)
    found = overrides.through(client)
    return renaming(transport(found.client, settings), found.names)
