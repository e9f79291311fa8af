"""Lets a native connection call the `address_remap` of a cluster client."""

from __future__ import annotations

import weakref
from typing import Any, Callable, Optional

Address = tuple[str, int]


class RemapCallback:
    """Calls the user's function for each new connection to an announced address.

    The function may refer to its client, and the garbage collector cannot see into a native
    connection. So the reference is weak: mutexes and guards keep the client alive.
    """

    def __init__(self, function: Callable[[Address], Any]) -> None:
        self._function: Callable[[], Optional[Callable[[Address], Any]]]
        try:
            # Python has one plain weak reference for each object. Unlike the function's id, the id
            # of that reference is not reused while a connection lives.
            self._function = weakref.ref(function)
            self._id = id(self._function)
        except TypeError:
            self._function = lambda: function
            self._id = id(function)
        # For the release of a dropped guard, which may outlive the function.
        self._last: dict[Address, Address] = {}

    def __call__(self, host: str, port: int) -> Address:
        if (function := self._function()) is not None:
            self._last[host, port] = _checked(function((host, port)))
        elif (host, port) not in self._last:
            raise ReferenceError("its client no longer exists")
        return self._last[host, port]

    def __eq__(self, other: object) -> bool:
        return isinstance(other, RemapCallback) and self._id == other._id

    def __repr__(self) -> str:
        # `identity` uses this text as a cache key.
        return f"RemapCallback({self._id})"


def remap_of(client: Any) -> Optional[RemapCallback]:
    function = getattr(client.nodes_manager, "address_remap", None)
    return RemapCallback(function) if function else None


def _checked(result: Any) -> Address:
    """Like redis-py, accepts any pair, and a port as text."""
    try:
        host, port = result
        if isinstance(host, str) and host and 0 < int(port) < 65536:
            return host, int(port)
    except (TypeError, ValueError):
        pass
    raise ValueError(f"it must return (host, port), not {result!r}")
