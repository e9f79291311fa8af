"""What the client transport may do with a client."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from . import proxies, topology
from .library import library_class
from .overrides import is_mocked, is_unmodified, replaced

# The methods that the client transport calls.
_LOCK_METHODS = ("evalsha", "execute_command", "pipeline", "set", "get", "pttl", "delete")


@dataclass(frozen=True)
class ClientTraits:
    """What the client transport has to know of a client. It does not refer to the client."""

    is_mocked: bool
    replaced: frozenset[str]
    is_unmodified: bool
    switches_databases: bool

    @classmethod
    def of(cls, client: Any) -> ClientTraits:
        has_mock = is_mocked(client)
        methods = frozenset() if has_mock else replaced(client)
        return cls(has_mock, methods, is_unmodified(client), topology.switches_databases(client))


def forwarded_client(wrapper: Any) -> Any:
    """The client to which `wrapper` at present passes all of a lock's commands, or else `wrapper`.
    It may choose by a thread-local, so that a renewal's thread would reach another server."""
    if library_class(wrapper) is not None:
        return wrapper
    first, *others = (getattr(getattr(wrapper, name, None), "__self__", None) for name in _LOCK_METHODS)
    is_forwarded = library_class(first) is not None and all(other is first for other in others)
    return first if is_forwarded else wrapper


def tolerates_renewal(client: Any, is_async: bool) -> bool:
    """Whether a lock may be renewed through `client` without being asked to."""
    if is_mocked(client) or replaced(client):
        # The lock's `SET` may never reach a server, so that a renewal would find no key.
        return False
    return is_async or not _is_bound_to_one_thread(client)


def _is_bound_to_one_thread(connection: Any) -> bool:
    """Whether a second thread could read the replies of this blocking client. valkey-py and older
    releases of redis-py have no mutex around a single connection."""
    client = proxies.unwrap(connection)
    is_single = library_class(client) is not None and getattr(client, "connection", None) is not None
    return is_single and not hasattr(client, "single_connection_lock")
