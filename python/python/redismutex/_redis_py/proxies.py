"""Unwraps client proxies: lazy objects, context-local proxies and web framework extensions."""

from __future__ import annotations

from types import GetSetDescriptorType
from typing import Any

_MAX_DEPTH = 8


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
    # Looked up on the type, because the proxy forwards every attribute lookup.
    return hasattr(type(connection), "_get_current_object")


def _unwrap_once(connection: Any) -> Any:
    if depends_on_context(connection):
        # Werkzeug's `LocalProxy` (Flask, Quart) or Celery's `Proxy`.
        return connection._get_current_object()
    if _is(connection, "django.utils.functional", "LazyObject"):
        # Before `_setup`, this is Django's `empty`, a plain `object()`.
        if type(connection._wrapped) is object:
            connection._setup()
        return connection._wrapped
    if _is(connection, "flask_redis.client", "FlaskRedis"):
        if connection._redis_client is None:
            raise RuntimeError("this FlaskRedis has no server yet: call its init_app(app) first")
        return connection._redis_client
    return connection.__wrapped__ if _is_transparent_wrapper(connection) else connection


def _is(connection: Any, module: str, name: str) -> bool:
    """`isinstance` by class name, which avoids importing the library."""
    return any(cls.__module__ == module and cls.__name__ == name for cls in type(connection).__mro__)


def _is_transparent_wrapper(connection: Any) -> bool:
    """Whether `connection` is a C proxy of wrapt or lazy_object_proxy. A subclass does not count,
    because it may alter calls."""
    for cls in type(connection).__mro__:
        if isinstance(vars(cls).get("__wrapped__"), GetSetDescriptorType):
            return True
        if cls.__module__.split(".")[0] != "wrapt":
            return False
    return False
