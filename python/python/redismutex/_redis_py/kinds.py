"""Tells what a program has passed as its server: a URL, a quorum, or a blocking or asyncio client."""

from __future__ import annotations

import inspect

from .. import _core
from .._origins import base_modules, definitions_of, qualified_name
from . import proxies
from .library import library_class
from .wrappers import is_mock

_SCHEMES = {
    f"{server}{kind}"
    for server in ("redis", "rediss", "valkey", "valkeys")
    for kind in ("", "+sentinel", "+cluster", "-sentinel", "-cluster")
} | {"redis+unix", "valkey+unix", "unix", "sentinel"}


def is_url(connection: object) -> bool:
    # Avoids `urlsplit`, whose errors quote the credentials.
    return isinstance(connection, str) and _core.unquote_url(connection).partition(":")[0].lower() in _SCHEMES


def is_quorum(connection: object) -> bool:
    return isinstance(connection, (list, tuple)) and len(connection) > 0


def describe(connection: object) -> str:
    """Describes a client or URL for messages, without its password."""
    if isinstance(connection, (list, tuple)):
        return " and ".join(describe(one) for one in connection)
    if not isinstance(connection, str):
        return (
            f"the class {qualified_name(connection)}"
            if isinstance(connection, type)
            else qualified_name(type(connection))
        )
    try:
        return _core.url_address(connection)
    except ValueError as error:
        return f"({error})"


def is_client(connection: object) -> bool:
    """Whether `connection` runs scripts immediately, unlike a pipeline or a `PubSub`."""
    runs = all(callable(getattr(connection, name, None)) for name in ("execute_command", "evalsha"))
    return runs and not _is_pipeline(connection)


def _is_pipeline(connection: object) -> bool:
    """The pipelines of asyncio clusters and of `MultiDBClient` have no `command_stack`. But only a
    pipeline has an `execute` of the library, whereas a user's client may have one of its own."""
    if hasattr(connection, "command_stack"):
        return True
    # A subclass may override the method, and a wrapper may forward it.
    methods = definitions_of(connection.__class__, "execute")
    methods.append(getattr(connection, "execute", None))
    # A client's `execute` may be an alias of the library's `execute_command`, which keeps its name.
    named = [one for one in methods if getattr(one, "__name__", None) == "execute"]
    return any(str(getattr(one, "__module__", "")).startswith(("redis.", "valkey.")) for one in named)


def is_async_client(connection: object) -> bool:
    client = proxies.unwrap(connection)
    # `__class__` instead of `type()`, because a mock reports the class of its spec.
    if any(".asyncio" in module or "_async" in module for module in base_modules(client.__class__)):
        return True
    if isinstance(client, str) or library_class(client) is not None or is_mock(client):
        return False
    # An unknown proxy shows its kind by what it forwards.
    inner = getattr(client, "connection_pool", None) or getattr(client, "nodes_manager", None)
    return any(".asyncio" in module for module in base_modules(type(inner))) or any(
        inspect.iscoroutinefunction(getattr(client, name, None)) for name in ("execute_command", "evalsha")
    )
