"""Lets a native connection log in by the credential provider of a client."""

from __future__ import annotations

import weakref
from importlib import import_module
from typing import Any, Callable

from .._types import Login
from .login import LoginEncoding


class CredentialsCallback:
    """Calls the user's credential provider when a new connection needs a login.

    redis-py makes a streaming provider refer to the pool, which would then never leave the caches
    that hold this object. So that reference is weak, and mutexes and guards keep the client alive.
    """

    def __init__(self, provider: Any, encoding: LoginEncoding) -> None:
        #: Whether the provider refreshes its client's logins, as redis-entraid's does.
        self.is_streaming: bool = hasattr(provider, "on_next")
        is_weak = self.is_streaming and hasattr(provider, "__weakref__")
        self._provider: Callable[[], Any] = weakref.ref(provider) if is_weak else lambda: provider
        # Python has one weak reference without a callback for each object, so neither id is
        # reused meanwhile.
        self._id = id(self._provider if is_weak else provider)
        self._encoding = encoding
        #: Whether the provider's client would use `awaited`.
        self.can_be_awaited: bool = _can_be_awaited(provider, encoding.package)

    def __call__(self) -> Login:
        provider = self._living_provider()
        if self.can_be_awaited and (_inherits_blocking_stub(provider) or not hasattr(provider, "get_credentials")):
            raise NotImplementedError("it has no get_credentials, so use redismutex.aio")
        return self._login(provider.get_credentials())

    async def awaited(self) -> Login:
        return self._login(await self._living_provider().get_credentials_async())

    def _living_provider(self) -> Any:
        if (provider := self._provider()) is None:
            raise ReferenceError("its client no longer exists")
        return provider

    def _login(self, provided: Any) -> Login:
        try:
            found = tuple(map(self._encoding.text, provided))
        except UnicodeError:
            raise ValueError('the user or password is not UTF-8: pass transport="client"') from None
        return (found[0], found[1] or "") if len(found) == 2 else (None, found[0] or "")

    def __repr__(self) -> str:
        # `identity` uses this text as a cache key. The id is not reused while a connection lives.
        return f"CredentialsCallback({self._id}, {self._encoding.encoding})"


def is_unusable(provider: Any, module: str) -> bool:
    """Whether `provider` has no blocking method, and a client from `module` would not await it."""
    return _inherits_blocking_stub(provider) and not _can_be_awaited(provider, module)


def _can_be_awaited(provider: Any, module: str) -> bool:
    """Whether a client from `module` awaits code of the provider's own. valkey-py and redis-py 5.2
    never do, and the methods of redis-py's classes only call `get_credentials`."""
    method = getattr(type(provider), "get_credentials_async", None)
    is_own = method is not None and getattr(method, "__module__", None) != "redis.credentials"
    if not is_own or not module.startswith("redis.asyncio"):
        return False
    return hasattr(import_module("redis.credentials").CredentialProvider, "get_credentials_async")


def _inherits_blocking_stub(provider: Any) -> bool:
    """Whether a credential provider does not override its library's `get_credentials`, which raises."""
    own = getattr(type(provider), "get_credentials", None)
    return getattr(own, "__qualname__", None) == "CredentialProvider.get_credentials"
