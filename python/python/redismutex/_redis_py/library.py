"""Which library a client belongs to, redis-py or valkey-py, and that library's classes."""

from __future__ import annotations

from importlib import import_module
from types import SimpleNamespace
from typing import Any

from .._origins import base_from, base_named, definitions_of
from . import proxies

LIBRARIES = ("redis", "valkey")
#: The clients of a single server.
CLIENT_CLASSES = (
    ("redis.client", "Redis"),
    ("redis.asyncio.client", "Redis"),
    ("valkey.client", "Valkey"),
    ("valkey.asyncio.client", "Valkey"),
)


def library_class(thing: Any) -> Any:
    """The class of redis-py or valkey-py that a client or a pool is an instance of, if any."""
    return base_from(type(thing), LIBRARIES)


def single_server_class(client: Any) -> Any:
    """The one of `CLIENT_CLASSES` that the class of `client` derives from, if any."""
    return base_named(type(client), CLIENT_CLASSES)


def library_of(client: Any) -> str:
    """The package whose lock and exceptions suit `client`. That of a URL or a mock is redis-py."""
    return "redis" if base_from(type(proxies.unwrap(client)), ("valkey",)) is None else "valkey"


def errors_of(client: Any) -> Any:
    """The exceptions of the client's own copy of its library, which `sys.modules` may have dropped."""
    name = f"{library_of(client)}.exceptions"
    module = import_module(name)
    for method in definitions_of(type(proxies.unwrap(client)), "pipeline"):
        own: Any = getattr(method, "__globals__", {}).get("ResponseError")
        if getattr(own, "__module__", None) == name and own is not module.ResponseError:
            found = [own.__base__]
            for one in found:
                found.extend(child for child in one.__subclasses__() if child.__module__ == name)
            return SimpleNamespace(**{one.__name__: one for one in found})
    return module
