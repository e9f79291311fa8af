"""Unwraps client proxies: lazy objects, context-local proxies and web framework extensions."""

from __future__ import annotations

from types import GetSetDescriptorType
from typing import Any

from .._borrowed import django, flask_redis, werkzeug
from .._origins import base_named, base_where, package_of

_MAX_DEPTH = 8
_CONTEXT_PROXIES = {
    ("werkzeug.local", "LocalProxy"): werkzeug.LOCAL_PROXY,
    ("celery.local", "Proxy"): werkzeug.CELERY_PROXY,
}
_LAZY_OBJECT = ("django.utils.functional", "LazyObject")
_FLASK_REDIS = ("flask_redis.client", "FlaskRedis")
_KNOWN_PROXIES = {*_CONTEXT_PROXIES, _LAZY_OBJECT, _FLASK_REDIS}


def unwrap(connection: Any) -> Any:
    """The client that the proxy currently refers to, or `connection` itself if it is no proxy."""
    if type(connection) is str or type(connection).__module__.startswith(("redis.", "valkey.")):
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
    if (kind := base_named(type(connection), _KNOWN_PROXIES)) is not None:
        name = (kind.__module__, kind.__name__)
        if name == _LAZY_OBJECT:
            return django.unwrap_lazy(connection)
        if name == _FLASK_REDIS:
            return flask_redis.client_of(connection, kind)
        # As an unknown wrapper, it would be bound to the client of the first tenant.
        _CONTEXT_PROXIES[name].require(kind)
    return connection.__wrapped__ if _is_transparent_wrapper(connection) else connection


def _is_transparent_wrapper(connection: Any) -> bool:
    """Whether `connection` is a C proxy of wrapt or lazy_object_proxy. A subclass does not count,
    because it may alter calls, unless it is wrapt's own."""
    kind = base_where(type(connection), lambda base: _is_c_proxy(base) or package_of(base) != "wrapt")
    return kind is not None and _is_c_proxy(kind)


def _is_c_proxy(kind: type) -> bool:
    return isinstance(vars(kind).get("__wrapped__"), GetSetDescriptorType)
