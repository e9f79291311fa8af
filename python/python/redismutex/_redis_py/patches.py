"""What has been put in the place of a library's own functions, in this process: by greenlets,
tests, proxies.

A connection of our own would go past all of that. Must not know what a lock is.
"""

from __future__ import annotations

import _socket
import os
import socket
import sys
from operator import is_
from types import FunctionType
from typing import Any, Callable, Optional

# Libraries that measure what a client does, and change nothing.
_WATCHING = {
    "aws_xray_sdk", "ddtrace", "elasticapm", "instana", "logfire", "newrelic", "opentelemetry", "scout_apm",
    "sentry_sdk", "signalfx_tracing",
}  # fmt: skip


def greenlets() -> Optional[str]:
    """Greenlets would all stand still while our connection waits; the user's own is made for
    them."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey is not None and monkey.is_module_patched("socket"):
        return "gevent has patched the sockets"
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and patcher.is_monkey_patched("socket"):
        return "eventlet has patched the sockets"
    return None


def sockets() -> Optional[str]:
    """Who decides where a socket may lead: greenlets, pytest-socket, PySocks, a name service of
    one's own."""
    if greenlets():
        return greenlets()
    if socket.socket.__module__ != "socket":
        return f"{_owner(socket.socket)} has replaced socket.socket"
    # The check of the next line would not see a class that was replaced as a whole.
    if socket.socket.connect is not _socket.socket.connect:
        return f"{_owner(socket.socket.connect)} has replaced socket.socket.connect"
    if not is_of(socket.getaddrinfo, "socket"):
        return f"{_owner(socket.getaddrinfo)} has replaced socket.getaddrinfo"
    return None


def state() -> object:
    """Another object whenever something else stands in the place of what a connection depends on,
    and in a forked child."""
    global _state
    now = _now()
    # Not by ==: a wrapper may say that it equals what it wraps.
    if len(now) != len(_state) or not all(map(is_, now, _state)):
        _state = now
    return _state


def _now() -> list[Any]:
    """What a connection depends on, as it is now. Each acquisition asks for it."""
    global _modules, _patched
    modules = len(sys.modules)
    if modules != _modules:
        loaded = [(sys.modules[module], name) for module, name in _CLIENTS if module in sys.modules]
        # Another thread may be importing one of them: then it is looked for again.
        classes = [getattr(module, name, None) for module, name in loaded]
        # A patch stands in the class's own namespace, where nothing is bound or wrapped anew.
        _patched = [vars(one).get for one in classes if one is not None]
        _modules = 0 if None in classes else modules
    now: list[Any] = [socket.socket, socket.getaddrinfo, vars(socket.socket).get("connect")]
    for find in _patched:
        now += map(find, _METHODS)
    return now


_CLIENTS = (
    ("redis.client", "Redis"),
    ("redis.asyncio.client", "Redis"),
    ("valkey.client", "Valkey"),
    ("valkey.asyncio.client", "Valkey"),
)
_METHODS = ("execute_command", "set", "get", "delete")
_state: list[Any] = []
# How many modules there were when the clients' classes were looked up, and their namespaces.
_modules = 0
_patched: list[Callable[[str], Any]] = []


def _after_fork_in_child() -> None:
    global _state
    _state = []


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)


def is_mock(thing: Any) -> bool:
    """Whether it was made by `unittest.mock`, also with `autospec`."""
    kinds = (type(thing), type(getattr(thing, "mock", None)))
    return any(cls.__module__ in ("unittest.mock", "mock.mock") for kind in kinds for cls in kind.__mro__)


def is_of(function: Any, library: str) -> bool:
    """Whether it is the library's own function, at most watched by another library."""
    if type(function) is not FunctionType or _origin(function) != library:
        function = _unwatched(function)
        function = getattr(function, "__func__", function)
    return type(function) is FunctionType and _origin(function) == library


def _origin(function: FunctionType) -> str:
    """The library that it was written in. A patch may bear the name and the module of what it
    replaces."""
    return str(function.__globals__.get("__name__", "")).partition(".")[0]


def _unwatched(function: Any) -> Any:
    """What a library that only measures has wrapped."""
    while not is_mock(function):
        # A wrapper of wrapt bears the name of what it wraps; who made it is told by what it calls.
        caller = getattr(function, "_self_wrapper", function)
        caller = getattr(caller, "__func__", caller)
        if not isinstance(caller, FunctionType) or _origin(caller) not in _WATCHING:
            break
        inner = getattr(function, "__wrapped__", None) or _enclosed(caller)
        if inner is None:
            break
        function = inner
    return function


def _enclosed(function: FunctionType) -> Optional[FunctionType]:
    """The function that a closure calls in the end, where there is one only."""
    cells = [cell.cell_contents for cell in function.__closure__ or ()]
    functions = [one for one in cells if isinstance(one, FunctionType) and _root(one.__module__) not in _WATCHING]
    return functions[0] if len(functions) == 1 else None


def _root(module: Optional[str]) -> str:
    return (module or "").split(".")[0]


def _owner(thing: Any) -> str:
    return "a mock" if is_mock(thing) else str(getattr(thing, "__module__", None) or "something")
