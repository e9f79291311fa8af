"""The way from one event loop to a server: by a connection of our own, or through the client.

Must not know how either of them acquires a lock.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Union

from . import _server
from ._aio_client import ClientTransport
from ._aio_native import NativeTransport
from ._core_types import Failover, NativeSettings, Server
from ._failover import UNSET, refuse_through_client
from ._following import ByContext, renaming, through_client
from ._loop import Loop
from ._tls_fallback import AsyncTlsFallback
from .errors import MutexConfigError


def to_server(loop: Loop, server: Server, settings: NativeSettings) -> Any:
    """By a connection of our own, where the client does not change with its context."""
    if server["proxy"] is not None:
        return ByContext(server["proxy"], partial(_to_server_of, loop, server["failover"]), settings)
    client, native = server["fallback"], partial(NativeTransport, loop, server)
    if client is not None and _server.is_async_client(client):
        return AsyncTlsFallback(
            client, native, lambda settings: renaming(ClientTransport(client, settings), server["names"]), settings
        )
    return native(settings)


def through(client: Any, settings: NativeSettings) -> Any:
    """Through the client."""
    return through_client(_awaited, client, settings)


def check_awaited(client: Any) -> None:
    """Raises `MutexConfigError` for a client whose commands cannot be awaited."""
    if not _server.is_async_client(client):
        raise MutexConfigError(
            "a client like this one would block the event loop: give one of redis.asyncio or valkey.asyncio"
        )


def _to_server_of(loop: Loop, failover: Failover, client: Any, settings: NativeSettings) -> Any:
    found: Union[Server, _server.Unknown] = _server.of_client(client, falls_back=failover == UNSET)
    if isinstance(found, _server.Unknown):
        refuse_through_client(failover, found.reason)
        return through(client, settings)
    return to_server(loop, {**found, "failover": failover}, settings)


def _awaited(client: Any, settings: NativeSettings) -> ClientTransport:
    check_awaited(client)
    return ClientTransport(client, settings)
