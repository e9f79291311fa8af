"""Detects process-wide monkeypatches of sockets and client classes, by gevent, tests or proxies.

A native connection would bypass these patches, except gevent's, whose hub can drive it.
"""

from __future__ import annotations

import _socket
import os
import socket
import sys
from functools import partial
from operator import is_
from types import FunctionType
from typing import Any, Callable, Optional

# Instrumentation libraries, whose wrappers do not change a client's behaviour.
_TRACERS = {
    "aws_xray_sdk", "ddtrace", "elasticapm", "instana", "logfire", "newrelic", "opentelemetry", "scout_apm",
    "sentry_sdk", "signalfx_tracing",
}  # fmt: skip


def gevent_has_sockets() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("socket"))


def greenlets() -> bool:
    """Whether gevent or eventlet has patched the sockets."""
    return gevent_has_sockets() or unsupported_greenlets() is not None


def unsupported_greenlets() -> Optional[str]:
    """Describes a patch under which native calls would block all greenlets."""
    # On Windows, the reactor has no sockets that a hub could watch.
    if sys.platform == "win32" and gevent_has_sockets():
        return "gevent has patched the sockets"
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and patcher.is_monkey_patched("socket"):
        return "eventlet has patched the sockets"
    return None


def sockets() -> Optional[str]:
    """Describes a patch of the socket module: eventlet, pytest-socket, PySocks or a resolver."""
    if unsupported_greenlets():
        return unsupported_greenlets()
    library = "gevent" if gevent_has_sockets() else "socket"
    if _root(socket.socket.__module__) != library:
        return f"{_owner(socket.socket)} has replaced socket.socket"
    # The class is the original, but its `connect` may still be patched.
    connect = socket.socket.connect
    if connect is not _socket.socket.connect and not is_defined_in(connect, library):
        return f"{_owner(connect)} has replaced socket.socket.connect"
    if not is_defined_in(socket.getaddrinfo, "socket") and not is_defined_in(socket.getaddrinfo, library):
        return f"{_owner(socket.getaddrinfo)} has replaced socket.getaddrinfo"
    return None


def state() -> object:
    """Returns the same object until sockets or client classes are patched or the process forks."""
    global _state, _process
    now, process = _now(), os.getpid()
    # Compared by identity, because a wrapper may compare equal to the wrapped function.
    if process != _process or len(now) != len(_state) or not all(map(is_, now, _state)):
        _state, _process = now, process
    return _state


def _now() -> list[Any]:
    """A snapshot of the patchable functions. Runs on every acquisition, so it must be fast."""
    global _modules, _patched
    modules = len(sys.modules)
    if modules != _modules:
        loaded = [(sys.modules[module], name) for module, name in _CLIENTS if module in sys.modules]
        # A class is missing while another thread imports its module; the next call retries.
        classes = [getattr(module, name, None) for module, name in loaded]
        # Read the class's `__dict__`, because `getattr` may create a new bound object each time.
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
_process = 0
# The size of `sys.modules` at the last lookup, and the `__dict__.get` of each class found.
_modules = 0
_patched: list[Callable[[str], Any]] = []


def is_mock(thing: Any) -> bool:
    """Whether `unittest.mock` made `thing`, with or without `autospec`."""
    kinds = (type(thing), type(getattr(thing, "mock", None)))
    return any(cls.__module__ in ("unittest.mock", "mock.mock") for kind in kinds for cls in kind.__mro__)


def is_defined_in(function: Any, library: str) -> bool:
    """Whether `library` defines `function`, ignoring instrumentation wrappers."""
    if type(function) is not FunctionType or _origin(function) != library:
        function = _untraced(function)
        function = getattr(function, "__func__", function)
    return type(function) is FunctionType and _origin(function) == library


def _origin(function: FunctionType) -> str:
    """The package that defines `function`. Uses `__globals__`, because a patch may copy the
    original's `__name__` and `__module__`."""
    return str(function.__globals__.get("__name__", "")).partition(".")[0]


def _untraced(function: Any) -> Any:
    while not is_mock(function):
        # A proxy of the wrapt library poses as the original; `_self_wrapper` is the real wrapper.
        caller = getattr(function, "_self_wrapper", function)
        while isinstance(caller, partial):
            caller = caller.func
        caller = getattr(caller, "__func__", caller)
        if not isinstance(caller, FunctionType) or _origin(caller) not in _TRACERS:
            break
        inner = getattr(function, "__wrapped__", None) or _enclosed(caller)
        if inner is None:
            break
        function = inner
    return function


def _enclosed(function: FunctionType) -> Optional[FunctionType]:
    """The function that a wrapper's closure captures, if there is exactly one."""
    cells = [cell.cell_contents for cell in function.__closure__ or ()]
    functions = [one for one in cells if isinstance(one, FunctionType) and _root(one.__module__) not in _TRACERS]
    return functions[0] if len(functions) == 1 else None


def qualified_name(cls: type) -> str:
    return f"{cls.__module__}.{cls.__qualname__}"


def _root(module: Optional[str]) -> str:
    return (module or "").split(".")[0]


def _owner(thing: Any) -> str:
    return "a mock" if is_mock(thing) else str(getattr(thing, "__module__", None) or "something")
