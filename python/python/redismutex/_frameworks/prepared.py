"""Makes the mutex for one call of an integration, from settings and a server that are read once.

A mutex refers to its client, so none is kept here. Each call still asks its binding whether the
client, a patch or the process has changed.
"""

from __future__ import annotations

import weakref
from collections.abc import Mapping
from typing import Any, Callable, Optional, TypeVar

from .._mutex.base import BaseMutex
from .._mutex.binding import Binding
from .._redis_py import patch_state
from .._settings import Options, Settings, is_checked_once, remember
from ..errors import MutexConfigError
from .common import connect, without_frames

M = TypeVar("M", bound=BaseMutex)
Keywords = Mapping[str, Any]

_options: dict[object, Options] = {}
# A URL has no pool that could own its binding, which ends with the last integration that uses it.
_url_bindings: weakref.WeakValueDictionary[object, Binding] = weakref.WeakValueDictionary()


def checked_options(settings: Keywords, with_defaults: Callable[[Keywords], Keywords] = dict) -> Options:
    """The options of `RedisMutex(conn, **with_defaults(settings))`, or its error."""
    # The types count too, because `limit=True` is an error although it equals `limit=1`.
    key = (with_defaults, *settings.items(), *map(type, settings.values()))
    try:
        return _options[key]
    except (KeyError, TypeError):
        pass
    options = connect(Settings, None, with_defaults(settings))._mutex_inner.options
    if is_checked_once(options):
        remember(_options, key, options)
    return options


def mutex_for_call(kind: type[M], conn: Any, options: Options, former: Optional[M] = None) -> M:
    """A mutex for guards alone. Its errors have no frames that could show a password.

    `former` is an earlier result for `options`. It serves again for another client of its pool,
    which Django's own cache makes for each call. Otherwise it hands on its connection."""
    try:
        # `isinstance` would ask a lazy proxy for its `__class__`, and so resolve it.
        binding = _url_binding(conn, options) if issubclass(type(conn), str) else Binding.of(conn, options)
        if former is not None and former._mutex_inner.binding is binding:
            return former
        mutex = kind._bound(conn, options, binding)
    except (MutexConfigError, TypeError) as error:
        del conn
        raise without_frames(error) from error.__cause__
    if former is not None:
        mutex._mutex_inner.inherit_connection(former._mutex_inner, binding)
    return mutex


def _url_binding(url: str, options: Options) -> Binding:
    key = (url, options.wanted, *options.failover.values())
    binding = _url_bindings.get(key)
    if binding is None or binding.patch_state is not patch_state():
        binding = _url_bindings[key] = Binding.of(url, options)
    return binding
