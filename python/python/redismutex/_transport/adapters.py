"""Transport wrappers that reproduce a client's key mapping, or follow context-local proxies."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Callable, Optional

from .._calls import AcquireAll, Call, InspectOwned
from .._keys import Name
from .._redis_py import ClientTraits, depends_on_context, profile_for_commands, unwrap
from .._settings import remember
from .._types import NativeSettings

if TYPE_CHECKING:
    from .._types import AnyTransport


class KeyMappedTransport:
    """Applies a client's key mapping before each request to a blocking or asyncio transport."""

    def __init__(self, transport: AnyTransport, names: Callable[[Name], bytes]) -> None:
        self._transport = transport
        self._names = names

    def call(self, call: Call, settings: NativeSettings) -> Any:
        if isinstance(call, (AcquireAll, InspectOwned)):
            return self._transport.call(call._replace(keys=[self._names(key) for key in call.keys]), settings)
        return self._transport.call(call._replace(key=self._names(call.key)), settings)


def with_key_mapping(transport: AnyTransport, names: Optional[Callable[[Name], bytes]]) -> AnyTransport:
    return transport if names is None else KeyMappedTransport(transport, names)


class ProxyTransport:
    """Resolves a context-local proxy on each request, and uses the transport of that client."""

    def __init__(self, proxy: Any, make_transport: Callable[[Any, NativeSettings], AnyTransport]) -> None:
        self._proxy = proxy
        self._make_transport = make_transport
        # Each client has its own transport, because one mutex may serve several applications.
        self._transports: dict[object, AnyTransport] = {}

    def call(self, call: Call, settings: NativeSettings) -> Any:
        client = unwrap(self._proxy)
        if (transport := self._transports.get(client)) is None:
            transport = self._make_transport(client, settings)
            remember(self._transports, client, transport, most=32)
        return transport.call(call, settings)


def through_client(
    transport: Callable[..., AnyTransport], client: Any, traits: Optional[ClientTraits] = None
) -> AnyTransport:
    """Builds a client transport that honours the proxies and key mapping of `client`. `traits` are
    given only for a client that is known to have neither."""
    if traits is not None:
        return transport(client, traits)
    if depends_on_context(client):
        return ProxyTransport(client, lambda one, _: through_client(transport, one))
    found = profile_for_commands(client)
    return with_key_mapping(transport(found.client), found.names)
