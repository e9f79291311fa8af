"""What a subclass, a wrapper or a monkeypatch changes about a client of redis-py or valkey-py.

Knows the classes of these libraries. Must not know their settings.
"""

from __future__ import annotations

from dataclasses import dataclass
from types import MethodType
from typing import Any, Optional

from ..errors import MutexConfigError
from . import patches, proxies, topology
from .key_mapping import Names, library_class, names_of, renamed_for, sends_set, sharing

_CLIENTS = {
    "redis.client.Redis",
    "redis.client.StrictRedis",
    "redis.asyncio.client.Redis",
    "valkey.client.Valkey",
    "valkey.asyncio.client.Valkey",
}
# What a connection of our own would not do, were it changed.
_OF_CLIENTS = ("execute_command", "eval", "evalsha", "set", "get", "delete", "pipeline", "parse_response")
_OF_POOLS = ("get_connection", "make_connection", "get_encoder")
_OF_CONNECTIONS = (
    "connect", "_connect", "on_connect", "pack_command", "send_command", "send_packed_command", "read_response",
)  # fmt: skip


@dataclass(frozen=True)
class Seen:
    """What a client comes down to."""

    #: The client to send commands through.
    client: Any
    #: What keys are called there; `None`: as they are.
    names: Optional[Names]
    #: What makes it more than its connection and its names; `None`: nothing does.
    unclear: Optional[str]


def seen(connection: Any) -> Seen:
    """Looks at a client without sending anything."""
    client = proxies.behind(connection)
    if _answers_itself(client):
        # Whatever it is asked about its names, it answers with another mock.
        return Seen(client, None, "it is a mock")
    changed = _changed(client)
    if changed is None:
        return Seen(client, names_of(client, False), _single(client))
    goes_by = None if _is_mocked(client) or _is_patched(client, "set") else renamed_for(client)
    if goes_by is None:
        return Seen(client, names_of(client, False), changed)
    # A wrapper may rename the keys of some commands only, and a lock has several keys: so we do it,
    # for all.
    base = _base(goes_by)
    if base is None:
        # Of a cluster.
        return Seen(sharing(goes_by, library_class(goes_by)), names_of(client, True), changed)
    single = _single(goes_by)
    bare = sharing(goes_by, base) if single else base(connection_pool=goes_by.connection_pool)
    return Seen(bare, names_of(client, True), _changed_below(bare) or single)


def through(connection: Any) -> Seen:
    """What to do where commands go through the client itself."""
    found = seen(connection)
    if found.names is not None and found.names.renames and renamed_for(found.client) is not None:
        raise MutexConfigError(
            f"{_name(type(proxies.behind(connection)))} changes keys in a way that cannot be followed: "
            "give a client that does not, and what it puts before keys as prefix="
        )
    return found


def is_mocked(connection: Any) -> bool:
    """Whether a test answers for the server in the commands by which 1.0.0 locked."""
    return _is_mocked(proxies.behind(connection))


def replaced(connection: Any) -> frozenset[str]:
    """Which of `set`, `get` and `delete` are functions of the user's, if `set` is one and may
    decide who gets a lock. A subclass whose `set` only passes the command on decides nothing."""
    client = proxies.behind(connection)
    base = library_class(client)
    if base is None or _foreign(client, ("set",), _library(base)) is None:
        return frozenset()
    if not _is_patched(client, "set") and sends_set(client):
        return frozenset()
    return frozenset(method for method in ("set", "get", "delete") if _foreign(client, (method,), _library(base)))


def is_plain(client: Any) -> bool:
    """Whether it is a client of one server whose methods, pool and connections are its library's."""
    return not _answers_itself(client) and not topology.is_cluster(client) and _changed(client) is None


def _is_patched(client: Any, method: str) -> bool:
    """Whether `method` was replaced on the client itself or on its library's class."""
    base = library_class(client)
    if base is None:
        return False
    return (
        _foreign(client if method in getattr(client, "__dict__", {}) else base, (method,), _library(base))
        is not None
    )


def _changed(client: Any) -> Optional[str]:
    if topology.is_cluster(client):
        return _foreign(client, _OF_CLIENTS, _library(type(client)))
    base = _base(client)
    if base is None:
        return f"it is a {_name(type(client))}"
    return _foreign(client, _OF_CLIENTS, _library(base)) or _changed_below(client)


def _changed_below(client: Any) -> Optional[str]:
    pool, library = client.connection_pool, _library(_base(client))
    connection = getattr(pool, "connection_class", None)
    if isinstance(connection, type) and _library(connection) != library:
        return f"its connections are {_name(connection)}"
    return _foreign(pool, _OF_POOLS, library) or _foreign(connection, _OF_CONNECTIONS, library)


def _foreign(thing: Any, methods: tuple[str, ...], library: str) -> Optional[str]:
    """Names the first method that is not the library's own."""
    own = getattr(thing, "__dict__", {})
    kind = thing if isinstance(thing, type) else type(thing)
    for method in methods:
        function = own[method] if method in own else getattr(kind, method, None)
        if function is None or patches.is_of(function, library):
            continue
        return f"its {method} is {'a mock' if patches.is_mock(function) else f'not that of {library}'}"
    return None


def _single(client: Any) -> Optional[str]:
    if getattr(client, "connection", None) is not None or getattr(client, "single_connection_client", False):
        return "it has one connection for all, and only that knows which database SELECT has chosen"
    return None


def _is_mocked(client: Any) -> bool:
    functions = [_function(client, method) for method in ("execute_command", "set", "get", "delete")]
    return any(map(_answers_itself, [client, *functions]))


def _answers_itself(thing: Any) -> bool:
    """Whether it is a mock, and not one that only looks on: that passes everything to what it
    `wraps`."""
    return patches.is_mock(thing) and getattr(thing, "_mock_wraps", None) is None


def _base(client: Any) -> Any:
    return next((cls for cls in type(client).__mro__ if _name(cls) in _CLIENTS), None)


def _library(cls: type) -> str:
    return cls.__module__.split(".")[0]


def _function(thing: Any, method: str) -> Any:
    """As it stands there, not bound."""
    own = getattr(thing, "__dict__", {})
    found = (
        own[method] if method in own else getattr(thing if isinstance(thing, type) else type(thing), method, None)
    )
    return found.__func__ if isinstance(found, MethodType) else found


def _name(cls: type) -> str:
    return f"{cls.__module__}.{cls.__qualname__}"
