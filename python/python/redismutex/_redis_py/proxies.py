"""Objects that stand for a client: lazy objects, proxies of a context, extensions of web
frameworks.

Knows how to get at the client behind them. Must not know what a client can do.
"""

from __future__ import annotations

import sys
from types import GetSetDescriptorType
from typing import Any

# Proxies of proxies are followed down to this depth.
_DEEPEST = 8


def behind(connection: Any) -> Any:
    """The client that `connection` stands for now; `connection` itself where it stands for nothing
    else."""
    if type(connection).__module__.startswith(("redis.", "valkey.")):
        return connection
    for _ in range(_DEEPEST):
        inner = _one_behind(connection)
        if inner is connection:
            break
        connection = inner
    return connection


def depends_on_context(connection: Any) -> bool:
    """Whether it may stand for another client in another application, request or thread."""
    # Looked up on the type, because the proxy itself passes every look-up on.
    return hasattr(type(connection), "_get_current_object")


def _one_behind(connection: Any) -> Any:
    if depends_on_context(connection):
        # LocalProxy of werkzeug, hence of Flask and Quart; Proxy of Celery.
        return connection._get_current_object()
    if _is(connection, "django.utils.functional", "LazyObject"):
        if connection._wrapped is sys.modules["django.utils.functional"].empty:
            connection._setup()
        return connection._wrapped
    if _is(connection, "flask_redis.client", "FlaskRedis"):
        if connection._redis_client is None:
            raise RuntimeError("this FlaskRedis has no server yet: call its init_app(app) first")
        return connection._redis_client
    return connection.__wrapped__ if _is_plain_wrapper(connection) else connection


def _is(connection: Any, module: str, name: str) -> bool:
    """Without an import of the library that it belongs to."""
    return any(cls.__module__ == module and cls.__name__ == name for cls in type(connection).__mro__)


def _is_plain_wrapper(connection: Any) -> bool:
    """Whether it is a proxy of wrapt or lazy_object_proxy, whose classes are written in C; a
    subclass may change what it passes on."""
    for cls in type(connection).__mro__:
        if isinstance(vars(cls).get("__wrapped__"), GetSetDescriptorType):
            return True
        if cls.__module__.split(".")[0] != "wrapt":
            return False
    return False
