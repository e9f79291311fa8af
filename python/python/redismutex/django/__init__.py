"""Locks on the Redis or Valkey server of a Django cache, with the cache's key prefix and version.

    from redismutex.django import cache_lock

    with cache_lock("nightly-import", renew=True):
        ...

With `"redismutex.django"` in `INSTALLED_APPS`, `manage.py with_redismutex KEY COMMAND` runs a
command under a lock.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from typing import Any, Callable, Optional, Union

from django.core.cache import caches
from django.utils.functional import SimpleLazyObject

from .._frameworks.common import connect, without_frames
from .._keys import KeyLike, warn_if_collection
from .._log import logger
from .._settings import switch
from ..decorators import _Busy, with_redismutex
from ..errors import MutexConfigError, MutexError
from ..guard import Guard
from ..mutex import RedisMutex

__all__ = ["cache_client", "cache_lock", "with_cache_lock"]


def cache_lock(key: KeyLike, *, using: str = "default", version: Optional[int] = None, **settings: Any) -> Guard:
    """Acquires a lock on the server of a cache: `with cache_lock(key):`.

    The lock excludes django-redis's `cache.lock(key)`. To decorate a function, use
    `with_cache_lock`. `cache.clear()` deletes the locks in its database.

    Args:
        key: The name of the lock. The cache adds its key prefix and version.
        using: The name of the cache in Django's `CACHES`. The default is `"default"`.
        version: The cache version that becomes part of the key. The default is that of the cache.
        **settings: Any setting of `RedisMutex.__init__`.
    """
    # Django's error page leaves out this frame: the repr of a client may show its password.
    __traceback_hide__ = True
    client, (name,) = _CacheLockLocator(using, version)._locate_locks([key])
    mutex: RedisMutex = connect(RedisMutex, client, settings)
    try:
        return mutex.acquire(name)
    except MutexError as error:
        raise without_frames(error) from error.__cause__


class with_cache_lock(with_redismutex[_Busy]):
    """Runs the decorated function under the lock that `cache_lock(key)` takes.

    Args:
        key: The name of the lock, or a function of the decorated function's arguments that returns
            it.
        using: The name of the cache in Django's `CACHES`. The default is `"default"`.
        version: The cache version that becomes part of the key. The default is that of the cache.
        on_busy: What a call does if it does not get the lock, as in `with_redismutex`. The default
            is `"raise"`.
        keys: Several locks instead of `key`, as in `with_redismutex`.
        **settings: Any setting of `RedisMutex.__init__`, except `on_unavailable`.
    """

    def __init__(
        self,
        key: Union[KeyLike, Callable[..., KeyLike], None] = None,
        *,
        using: str = "default",
        version: Optional[int] = None,
        on_busy: _Busy = "raise",  # type: ignore[assignment]
        keys: Union[Iterable[KeyLike], Callable[..., Iterable[KeyLike]], None] = None,
        **settings: Any,
    ) -> None:
        super().__init__(_CacheLockLocator(using, version), key, on_busy=on_busy, keys=keys, **settings)


def cache_client(using: str = "default", *, raw_keys: bool = False) -> Any:
    """A lazy proxy of a cache's client, for `RedisMutex` and `with_redismutex`.

    Its keys lack the cache's prefix and version, so its locks do not exclude those of `cache_lock`.
    A warning says so once.

    Args:
        using: The name of the cache in Django's `CACHES`. The default is `"default"`.
        raw_keys: Pass `True` to confirm that the keys are meant to differ, which turns the warning
            off. The default is `False`.
    """
    return _LazyClient(using, switch("raw_keys", raw_keys))


class _CacheLockLocator:
    """Maps keys to their client and their full names, as the cache does."""

    def __init__(self, using: str, version: Optional[int] = None) -> None:
        self._using = using
        self._version = version

    def _locate_locks(self, keys: list[KeyLike]) -> tuple[Any, list[KeyLike]]:
        backend = caches[self._using]
        for key in keys:
            warn_if_collection(key)
        names = [backend.make_key(key, version=self._version) for key in keys]
        if not _is_sharded(self._using):
            return _client(self._using), names
        if len(set(map(backend.client.get_server_name, names))) != 1:
            raise MutexConfigError(
                f"the cache {self._using!r} is sharded, and keys= needs keys of one shard: give them the same "
                "{tag}, or name a cache without shards in using="
            )
        return backend.client.get_server(names[0]), names


class _LazyClient(SimpleLazyObject):  # type: ignore[misc]
    def __init__(self, using: str, raw_keys: bool) -> None:
        def resolve() -> Any:
            client = _client(using)
            if not raw_keys and caches[using].make_key("key") != "key":
                _warn_of_raw_keys(using)
            return client

        super().__init__(resolve)
        # A plain assignment would be forwarded to the client.
        self.__dict__["_using"] = using

    def _locate_locks(self, keys: list[KeyLike]) -> tuple[Any, list[KeyLike]]:
        """A sharded cache has no single client, so the key is mapped as in `cache_lock`."""
        return _CacheLockLocator(self._using)._locate_locks(keys) if _is_sharded(self._using) else (self, keys)


@cache
def _warn_of_raw_keys(using: str) -> None:
    logger.warning(
        "a lock on 'report' through cache_client(%r) does not exclude cache_lock('report'), whose key is %r: "
        "use with_cache_lock or cache_lock, or pass raw_keys=True if they are meant to differ",
        using,
        caches[using].make_key("report"),
    )


def _is_sharded(using: str) -> bool:
    """Whether the cache has the `ShardClient` of django-redis or django-valkey."""
    return hasattr(getattr(caches[using], "client", None), "get_server_name")


def _client(using: str) -> Any:
    backend = caches[using]
    if _is_sharded(using):
        raise MutexConfigError(
            f"the cache {using!r} is sharded and has no single client: use cache_lock or with_cache_lock"
        )
    # django-redis and django-valkey keep the client in `client`. Django's own `RedisCache` keeps it
    # in the private `_cache`.
    for attribute in ("client", "_cache"):
        get_client = getattr(getattr(backend, attribute, None), "get_client", None)
        if callable(get_client):
            return get_client(write=True)
    raise MutexConfigError(
        f"the cache {using!r} is a {type(backend).__name__}: a lock for several processes needs Redis or Valkey"
    )
