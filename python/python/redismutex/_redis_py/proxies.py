"""Unwraps client proxies: lazy objects, context-local proxies and web framework extensions."""

from __future__ import annotations

from types import GetSetDescriptorType
from typing import Any

from .._borrowed import django, flask_redis, werkzeug

_MAX_DEPTH = 8
_CONTEXT_PROXIES = {
    ("werkzeug.local", "LocalProxy"): werkzeug.LOCAL_PROXY,
    ("celery.local", "Proxy"): werkzeug.CELERY_PROXY,
}


def unwrap(connection: Any) -> Any:
    """The client that the proxy currently refers to, or `connection` itself if it is no proxy."""
    if type(connection).__module__.startswith(("redis.", "valkey.")):
        return connection
    for _ in range(_MAX_DEPTH):
        inner = _unwrap_once(connection)
        if inner is connection:
            break
        connection = inner
    return connection


def depends_on_context(connection: Any) -> bool:
    """Whether the proxy may refer to a different client in each application, request or thread."""
    return werkzeug.is_context_proxy(connection)


def _unwrap_once(connection: Any) -> Any:
    if werkzeug.is_context_proxy(connection):
        return werkzeug.current_object(connection)
    for kind in type(connection).__mro__:
        # By name, which avoids importing the libraries.
        name = (kind.__module__, kind.__name__)
        if name in _CONTEXT_PROXIES:
            # As an unknown wrapper, it would be bound to the client of the first tenant.
            _CONTEXT_PROXIES[name].require(kind)
        elif name == ("django.utils.functional", "LazyObject"):
            return django.unwrap_lazy(connection)
        elif name == ("flask_redis.client", "FlaskRedis"):
            return flask_redis.client_of(connection, kind)
    return connection.__wrapped__ if _is_transparent_wrapper(connection) else connection


def _is_transparent_wrapper(connection: Any) -> bool:
    """Whether `connection` is a C proxy of wrapt or lazy_object_proxy. A subclass does not count,
    because it may alter calls."""
    for cls in type(connection).__mro__:
        if isinstance(vars(cls).get("__wrapped__"), GetSetDescriptorType):
            return True
        if cls.__module__.split(".")[0] != "wrapt":
            return False
    return False
