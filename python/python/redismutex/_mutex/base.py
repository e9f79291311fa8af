"""The base of both mutexes: transport selection, key prefixes and owner tokens."""

from __future__ import annotations

import logging
import os
from typing import TYPE_CHECKING, Any, Optional, TypeVar, Union, cast

from .. import _core, _log
from .._keys import Key, KeyLike, Name, as_bytes, is_prefixed, key_name, prefixed, warn_if_collection
from .._redis_py import detection, patches
from .._runtime.lease_log import lease_log
from .._settings import (
    MUTEX_DEFAULT,
    NO_FAILOVER,
    MutexDefault,
    Seconds,
    Settings,
    TransportChoice,
    refuse_through_client,
    switch,
)
from .._transport.client.waiters import pool_of
from .._types import FailoverSettings, NativeSettings, ServerConfig, ShareOptions
from ..errors import MutexConfigError
from ..guard import Holding
from . import reentrancy
from .typos import warn_if_ignored

G = TypeVar("G", bound=Holding)


class BaseMutex(Settings):
    """What the blocking and asyncio mutex share: settings, transport choice and key names."""

    _redis: Any
    _server: Optional[ServerConfig]
    _transport_name: str
    _is_async: bool = False
    # The `Template` that this mutex is a copy of, until a setting or the client changes.
    _template: Any = None

    # `__setattr__` is hidden from type checkers, which would otherwise accept any attribute.
    if not TYPE_CHECKING:

        def __setattr__(self, name: str, value: Any) -> None:
            if name[:1] != "_" and not hasattr(type(self), name) and name not in vars(self):
                warn_if_ignored(self, name)
            super().__setattr__(name, value)

    @property
    def redis(self) -> Any:
        """The client or URL of the server. An assignment takes effect at the next acquisition."""
        return self._redis

    @redis.setter
    def redis(self, redis_conn: Any) -> None:
        before = self._redis, self._server, self._transport_name
        self._redis = redis_conn
        try:
            self._select_transport()
        except BaseException:
            self._redis, self._server, self._transport_name = before
            raise

    @property
    def transport(self) -> str:
        """`"native"` for a separate connection, or `"client"` for commands through the client.
        Selected in the constructor, and again if gevent or eventlet patch the sockets later or if
        only the client's TLS library accepts the certificates.

        The clients of django-redis, Django's cache and Flask-Redis, lazy proxies, and clients that
        OpenTelemetry or Sentry watch get the native transport. Keys keep the client's encoding and
        any prefix that a wrapper adds. A client with a single connection does not get it, because
        `SELECT` may have changed its database.

        Through a blocking client, the first busy lock opens one connection beside the pool to wake
        waiters; it is closed after five seconds without use. Waiters that have to poll do so every
        few milliseconds at the front of a moving queue, and at least every `delay`.
        """
        if self._patch_state is not patches.state() or detection.has_fallen_back(self._server):
            try:
                self._select_transport()
            except MutexConfigError:
                # Do not raise from a property; the next acquisition raises the same error.
                return self._transport_name
        return self._transport_name

    def _attach(self, redis_conn: Any) -> None:
        self._redis = redis_conn
        self._last_id: Optional[str] = None
        self._select_transport()

    def _select_transport(self) -> None:
        sockets = patches.state()
        self._server, self._transport_name = _select_transport(self.redis, self._wanted, self._failover)
        self._check_client()
        if self._server is not None and self._server["others"]:
            _core.check_share(self._share, is_quorum=True)
        urls = [] if self._server is None else [self._server["url"], *self._server["others"]]
        self._url_lease = min(filter(None, map(_core.url_longest_lease, urls)), default=None)
        self._patch_state = sockets
        self._changed()

    def _changed(self) -> None:
        self._ready = self._template = None

    def _check_client(self) -> None:
        """Raises `MutexConfigError` if this kind of mutex cannot use the selected transport."""

    def _longest_lease(self) -> Optional[float]:
        """The `longest_lease` argument, or else the shortest one in the URLs."""
        return self._failover["longest_lease"] or self._url_lease

    def generate_unique_id(self) -> str:
        """Returns a new owner token. An override must never return the same token twice."""
        return _core.new_token()

    def _token(self) -> Optional[str]:
        """The token from an overridden `generate_unique_id`; `None` lets the transport make one."""
        own = self.generate_unique_id
        if getattr(own, "__func__", None) is BaseMutex.generate_unique_id:
            return None
        token = own()
        if not isinstance(token, str) or not token:
            raise TypeError(f"generate_unique_id must return a non-empty str, not this {type(token).__name__}")
        if token == self._last_id:
            raise MutexConfigError(
                "generate_unique_id returned the same twice: each acquisition needs a unique token"
            )
        self._last_id = token
        return token

    def _prefixed_name(self, key: KeyLike) -> Name:
        if type(key) is str and not self._prefix:
            return key
        name = key_name(key)
        warn_if_collection(key)
        if not self._prefix:
            return name
        return prefixed(self._prefix + name if isinstance(name, str) else self._prefix.encode() + name)

    def _lookup_name(self, key: KeyLike) -> Name:
        """Like `_prefixed_name`, but leaves the `key` of a guard or an error as it is, because that
        already has the prefix. Such a key is recognized by its class, not by its text."""
        if is_prefixed(key) and as_bytes(key_name(key)).startswith(as_bytes(self._prefix)):
            return key_name(key)
        return self._prefixed_name(key)

    def _lock_id(self, name: Name) -> tuple[object, bytes]:
        """The server and the key of a lock, equal for all mutexes of this process."""
        place, names = detection.lock_place(self.redis, self._server)
        # A client may add a prefix that differs from call to call, for example by tenant.
        return place, as_bytes(name) if names is None else names(name)

    def _adoption_names(self, key: KeyLike) -> list[Name]:
        """The names that `adopt` tries in order, since `key` may already include the prefix. At
        most one of these keys holds the owner token."""
        has_prefix = self._prefix and as_bytes(key_name(key)).startswith(as_bytes(self._prefix))
        return [prefixed(key_name(key)), self._prefixed_name(key)] if has_prefix else [self._prefixed_name(key)]

    def _call_settings(
        self,
        block_time: Union[Seconds, MutexDefault, None],
        expiry: Union[Seconds, MutexDefault],
        blocking: Union[bool, MutexDefault],
        share: ShareOptions,
    ) -> tuple[bool, Optional[NativeSettings]]:
        """Returns whether this call waits, and its own settings (`None` if it overrides none)."""
        if isinstance(blocking, MutexDefault):
            # A nonzero `block_time` for one call implies `blocking`.
            waits = self._blocking or (not isinstance(block_time, MutexDefault) and block_time != 0)
        else:
            waits = switch("blocking", blocking)
        if block_time is MUTEX_DEFAULT and expiry is MUTEX_DEFAULT and share is self._share:
            return waits, None
        if (template := self._template) is not None:
            return waits, template.native_settings(os.getpid(), block_time, expiry, share)
        return waits, self._native_settings(block_time, expiry, share)

    def _track(self, guard: G, since: float, renews: bool = False, owner: object = None, keeps: bool = True) -> G:
        """Logs the acquisition that began at `since`, and the later events of a renewed lease.
        `owner`: who may re-enter the lock, if not the running thread or task. `keeps`: whether
        `min_hold` applies."""
        _log.acquired(guard, since)
        if self._renew or renews:
            guard._is_renewed = True
            lease_log().add(guard)
        if self._reentrant:
            reentrancy.register(self, guard, owner)
        if keeps and self._min_hold:
            # Counted from here, because the grant may have waited for the GIL or the event loop.
            guard._grant.keep_for(self._min_hold)
        return guard

    def _display_key(self, key: KeyLike, name: Name) -> Key:
        """The value of `mutex.key`: the key as given, or the name in Redis if there is a prefix."""
        return name if self._prefix else cast(Key, key)

    def __getstate__(self) -> dict[str, Any]:
        """The settings and the client, without held locks and native connections."""
        return {name: value for name, value in vars(self).items() if name not in self._NOT_COPIED}

    _NOT_COPIED = frozenset(
        {"_patch_state", "_server", "_transport_name", "_held", "_ready", "_base", "_stacks", "_template"}
    )

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        # The pickle of an earlier release lacks the newer settings.
        self._failover = {**NO_FAILOVER, **self._failover}
        self._select_transport()
        self._begin()

    def __deepcopy__(self, memo: dict[int, Any]) -> Any:
        """An independent mutex that shares the client, because a client cannot be copied."""
        copied = type(self).__new__(type(self))
        memo[id(self)] = copied
        copied.__setstate__(self.__getstate__())
        return copied

    def __repr__(self) -> str:
        name = f"{type(self).__module__}.{type(self).__qualname__}"
        if "_patch_state" not in vars(self):
            # Error reports may call `repr` on a mutex whose constructor has raised.
            return f"<{name} without a server>"
        place = self.redis if self._server is None else self._server["url"]
        return f"<{name} {self.transport} {detection.describe(place)}>"


def checked_value(value: Any) -> str:
    if not isinstance(value, str) or not value:
        # The message omits the value, which may be the real token as bytes.
        raise TypeError("value must be the owner token of a held lock: the str in guard.value")
    return value


def _select_transport(
    connection: Any, transport: TransportChoice, failover: FailoverSettings
) -> tuple[Optional[ServerConfig], str]:
    """Returns the server (`None` for the client transport) and the name of the transport."""
    found = _detect(connection, transport, falls_back=transport == "auto" and failover == NO_FAILOVER)
    if isinstance(found, detection.UnsupportedClient):
        refuse_through_client(failover, found.reason)
        return None, "client"
    return {**found, "failover": failover}, "native"


def _detect(
    connection: Any, transport: TransportChoice, falls_back: bool
) -> Union[ServerConfig, detection.UnsupportedClient]:
    if detection.is_quorum(connection):
        if transport == "client":
            raise MutexConfigError("transport='client' needs one client, not several")
        return detection.from_quorum(connection)
    if detection.is_url(connection):
        if transport == "client":
            raise MutexConfigError("transport='client' needs a client, not a URL")
        return detection.from_url(connection)
    if isinstance(connection, str):
        # `describe` says why the string is not a URL, without quoting a possible password.
        raise TypeError(f"a redis or valkey client or a URL is needed {detection.describe(connection)}")
    if isinstance(connection, type) or not detection.is_client(connection):
        raise TypeError(
            "a redis or valkey client or a URL like 'redis://localhost:6379/0' is needed, "
            f"not {detection.describe(connection) or f'an empty {type(connection).__name__}'}"
        )
    detection.refuse_replica(connection)
    if transport == "client":
        return detection.UnsupportedClient("transport is 'client'")
    found = detection.from_client(connection, falls_back)
    if isinstance(found, detection.UnsupportedClient):
        if transport == "native":
            raise MutexConfigError(f"transport='native' does not work with this client: {found.reason}")
        _log.once(pool_of(connection), f"locks go through the client: {found.reason}", logging.INFO)
    return found
