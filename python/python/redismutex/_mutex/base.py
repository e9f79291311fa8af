"""What the blocking and the asyncio mutex have in common: a server, settings, names and owner
tokens."""

from __future__ import annotations

import logging
import uuid
from typing import TYPE_CHECKING, Any, Optional, TypeVar, Union, cast

from .. import _log
from .._keys import Key, KeyLike, Name, as_bytes, is_prefixed, key_name, prefixed
from .._redis_py import detection, patches
from .._runtime.lease_monitor import watch
from .._settings import (
    AS_SET,
    DEFAULT_BLOCK_TIME,
    DEFAULT_DELAY,
    DEFAULT_EXPIRY,
    UNSET,
    AfterRestart,
    AsSet,
    OnLost,
    Seconds,
    Settings,
    Way,
    failover,
    refuse_through_client,
)
from .._transport.client.waiters import pool_of
from .._types import Failover, NativeSettings, Server
from ..errors import MutexConfigError
from .typos import warn_if_ignored

G = TypeVar("G", bound=_log.Told)

_WAYS = ("auto", "native", "client")


class Configured(Settings):
    """A mutex of either kind, before it can acquire anything."""

    def __init__(
        self,
        redis_conn: Any,
        blocking: bool = True,
        block_time: Optional[Seconds] = DEFAULT_BLOCK_TIME,
        delay: Seconds = DEFAULT_DELAY,
        expiry: Seconds = DEFAULT_EXPIRY,
        *,
        renew: bool = False,
        max_hold: Optional[Seconds] = None,
        transport: Way = "auto",
        prefix: str = "",
        label: str = "",
        on_lost: OnLost = "raise",
        longest_lease: Optional[Seconds] = None,
        after_restart: Optional[AfterRestart] = None,
        acknowledged_by: Optional[int] = None,
    ) -> None:
        """Connects at the first acquisition. Times are seconds, fractions too, or `timedelta`s.

        `redis_conn`: a client of redis-py or valkey-py, or a URL such as
        `"redis://localhost:6379/1"`, `"redis+sentinel://host1,host2/service/0"` or
        `"redis+cluster://host1,host2"`. A list of them: independent servers, of which a majority
        decides.

        `blocking`: whether to wait for a lock that is busy; `False`: `MutexLockError` at once.

        `block_time`: longest time to wait, in seconds, then `BlockTimeExceedError`; 0 tries once,
        `None` waits forever.

        `delay`: poll interval in seconds, if the server cannot push messages; no more than
        `block_time`.

        `expiry`: how long the lock lasts from when it is acquired, in seconds; no less than
        `block_time`, if you set that and not `renew`. Unless set, `longest_lease` if that is
        shorter. A holder that dies keeps others out for no longer than this.

        `renew`: keep the lock for as long as it is held, whatever `expiry` says.

        `max_hold`: longest time to hold it in spite of `renew`, in seconds; `None`: no limit.

        `transport`: `"native"`, a connection of our own made like the client's; `"client"`, through
        the client; `"auto"`, the first where it can be made exactly alike, else the second.

        `prefix`: goes before each key.

        `label`: shown to people who inspect the lock; unless set: host, process and program.

        `on_lost`: what to do at the end of a `with` block whose lock was lost: `"raise"` a
        `LockLost`, or `"log"` it.

        The next three are about failovers and restarts of the server. Choose them the same
        everywhere; unless set, the URL may say them.

        `longest_lease`: the longest `expiry` that anybody takes there, in seconds; 60 unless set. A
        server that may have forgotten grants grants no free lock for that long.

        `after_restart`: `"grant_at_once"`: a server that no other one replaces grants free locks at
        once after a restart, though somebody may still hold them; `"settle"`, as it is unless set:
        it waits.

        `acknowledged_by`: how many replicas must have a lease before it counts. With a majority of
        the servers, the primary counted, no failover gives a lock two holders."""
        _check_transport(transport)
        self._failover = failover(longest_lease, after_restart, acknowledged_by)
        self._redis = redis_conn
        self._wanted: Way = transport
        self._last_id: Optional[str] = None
        self._choose()
        super().__init__(
            blocking=blocking,
            block_time=block_time,
            delay=delay,
            expiry=expiry,
            renew=renew,
            max_hold=max_hold,
            prefix=prefix,
            label=label,
            on_lost=on_lost,
        )
        self._begin()

    _server: Optional[Server]
    _way: str

    # Hidden from type checkers, which would otherwise accept any attribute.
    if not TYPE_CHECKING:

        def __setattr__(self, name: str, value: Any) -> None:
            if name[:1] != "_" and not hasattr(type(self), name) and name not in vars(self):
                warn_if_ignored(self, name)
            super().__setattr__(name, value)

    @property
    def redis(self) -> Any:
        """The client or URL by which it finds the server. Another one counts from the next
        acquisition on."""
        return self._redis

    @redis.setter
    def redis(self, redis_conn: Any) -> None:
        before = self._redis, self._server, self._way
        self._redis = redis_conn
        try:
            self._choose()
        except BaseException:
            self._redis, self._server, self._way = before
            raise

    @property
    def transport(self) -> str:
        """How the server is reached: `"native"`, by a connection of our own, or `"client"`, through
        the client. Chosen when the mutex is made, and again if gevent or eventlet patch the sockets
        after that, or if only the client's TLS library turns out to accept the certificates."""
        if self._sockets is not patches.state() or detection.has_fallen_back(self._server):
            try:
                self._choose()
            except MutexConfigError:
                # The next acquisition says it.
                return self._way
        return self._way

    def _begin(self) -> None:
        """The settings are there. In the place of an `__init__` of their own for the two kinds,
        which would hide the settings from editors and type checkers."""

    def _choose(self) -> None:
        """Chooses the way to the server, by the client and by the sockets that there are now."""
        sockets = patches.state()
        self._server, self._way = _choose(self.redis, self._wanted, self._failover)
        self._check_way()
        self._sockets = sockets
        self._changed()

    def _check_way(self) -> None:
        """Raises `MutexConfigError` where this kind of mutex cannot go that way."""

    def generate_unique_id(self) -> str:
        """A new owner token. A subclass may write its own; never the same twice."""
        return str(uuid.uuid4())

    def _token(self) -> Optional[str]:
        """`None`: the library makes one, as `generate_unique_id` would."""
        own = self.generate_unique_id
        if getattr(own, "__func__", None) is Configured.generate_unique_id:
            return None
        token = own()
        if not isinstance(token, str) or not token:
            raise TypeError(
                f"generate_unique_id has to return a str that is not empty, not this {type(token).__name__}"
            )
        if token == self._last_id:
            raise MutexConfigError("generate_unique_id returned the same twice: then everybody owns the lock")
        self._last_id = token
        return token

    def _named(self, key: KeyLike) -> Name:
        """What the lock is called in Redis."""
        name = key_name(key)
        if not self._prefix:
            return name
        return prefixed(self._prefix + name if isinstance(name, str) else self._prefix.encode() + name)

    def _looked_up(self, key: KeyLike) -> Name:
        """As `_named`, but the `key` of a guard or an error has its prefix already. That is told by
        its class: an equal string may be another key that begins like the prefix."""
        if is_prefixed(key) and as_bytes(key_name(key)).startswith(as_bytes(self._prefix)):
            return key_name(key)
        return self._named(key)

    def _adoptable(self, key: KeyLike) -> list[Name]:
        """The names that `adopt` tries in turn. `guard.key` has the prefix already, and the owner
        token stands under one of the names at most."""
        has_prefix = self._prefix and as_bytes(key_name(key)).startswith(as_bytes(self._prefix))
        return [prefixed(key_name(key)), self._named(key)] if has_prefix else [self._named(key)]

    def _for_one_call(
        self,
        block_time: Union[Seconds, AsSet, None],
        expiry: Union[Seconds, AsSet],
        blocking: Union[bool, AsSet],
    ) -> tuple[bool, Optional[NativeSettings]]:
        """Whether to wait, and by which settings; `None`: those of the mutex."""
        if isinstance(blocking, AsSet):
            # Who says how long to wait wants to.
            waits = self._blocking or (not isinstance(block_time, AsSet) and block_time != 0)
        else:
            waits = blocking
        own = block_time is not AS_SET or expiry is not AS_SET
        return waits, self._native_settings(block_time, expiry) if own else None

    def _begun(self, guard: G, since: float, renews: bool = False) -> G:
        """Tells the log of a lock, asked for at `since`, and from now on of its renewal, if it is
        renewed."""
        _log.acquired(guard, since)
        if self._renew or renews:
            guard._lease = watch(guard, self._longest_hold())
        return guard

    def _shown(self, key: KeyLike, name: Name) -> Key:
        """What `mutex.key` says: the key as it was given, or the name in Redis where there is a
        prefix."""
        return name if self._prefix else cast(Key, key)

    def __getstate__(self) -> dict[str, Any]:
        """Settings and the client, but no lock and no connection of our own."""
        return {name: value for name, value in vars(self).items() if name not in self._NOT_COPIED}

    _NOT_COPIED = frozenset({"_sockets", "_server", "_way", "_held", "_ready", "_base", "_stacks"})

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        self._choose()
        self._begin()

    def __deepcopy__(self, memo: dict[int, Any]) -> Any:
        """A mutex of its own over the same client, which cannot be copied."""
        copied = type(self).__new__(type(self))
        memo[id(self)] = copied
        copied.__setstate__(self.__getstate__())
        return copied

    def __repr__(self) -> str:
        name = f"{type(self).__module__}.{type(self).__qualname__}"
        if "_sockets" not in vars(self):
            # Its constructor has raised an error, and somebody prints what is in that frame.
            return f"<{name} without a server>"
        place = self.redis if self._server is None else self._server["url"]
        return f"<{name} {self.transport} {detection.shown(place)}>"


def checked_value(value: Any) -> str:
    """An owner token that somebody handed over."""
    if not isinstance(value, str) or not value:
        # Not what it is: it may be the token after all, as bytes.
        raise TypeError("value is the owner token of a lock that is held, a str, as guard.value gives it")
    return value


def check_settings(
    transport: Way,
    longest_lease: Optional[Seconds],
    after_restart: Optional[AfterRestart],
    acknowledged_by: Optional[int],
    **settings: Any,
) -> None:
    """Raises what the constructor would raise about them, without a connection."""
    _check_transport(transport)
    failover(longest_lease, after_restart, acknowledged_by)
    Settings(**settings)


def _check_transport(transport: Way) -> None:
    if transport not in _WAYS:
        raise MutexConfigError(f"transport is one of {', '.join(_WAYS)}, not {transport!r}")


def _choose(connection: Any, transport: Way, failover: Failover) -> tuple[Optional[Server], str]:
    """The server where it is reached by a connection of our own, and the way there."""
    found = _reached(connection, transport, falls_back=transport == "auto" and failover == UNSET)
    if isinstance(found, detection.Unknown):
        refuse_through_client(failover, found.reason)
        return None, "client"
    return {**found, "failover": failover}, "native"


def _reached(connection: Any, transport: Way, falls_back: bool) -> Union[Server, detection.Unknown]:
    if detection.is_several(connection):
        if transport == "client":
            raise MutexConfigError("transport='client' needs one client, not several")
        return detection.of_several(connection)
    if detection.is_url(connection):
        if transport == "client":
            raise MutexConfigError("transport='client' needs a client, not a URL")
        return detection.of_url(connection)
    if isinstance(connection, str):
        # `shown` repeats nothing of text that is no URL: it gives the cause and the remedy.
        raise TypeError(f"a redis or valkey client or a URL is needed {detection.shown(connection)}")
    if isinstance(connection, type) or not detection.is_client(connection):
        raise TypeError(
            "a redis or valkey client or a URL like 'redis://localhost:6379/0' is needed, "
            f"not {detection.shown(connection) or f'an empty {type(connection).__name__}'}"
        )
    detection.refuse_replica(connection)
    if transport == "client":
        return detection.Unknown("transport is 'client'")
    found = detection.of_client(connection, falls_back)
    if isinstance(found, detection.Unknown):
        if transport == "native":
            raise MutexConfigError(f"transport='native' does not work with this client: {found.reason}")
        _log.once(pool_of(connection), f"locks go through the client: {found.reason}", logging.INFO)
    return found
