"""Tells a library's own function from a mock, and from a wrapper that may change what it does."""

from __future__ import annotations

from functools import partial
from types import FunctionType
from typing import Any, Optional

from .._borrowed import mock, wrapt
from .._origins import base_modules

# Tracers and detectors of blocking calls, whose wrappers only watch a call. Any other wrapper may
# redirect or forbid a connection.
_WATCHERS = {
    "aiocop", "aws_xray_sdk", "blockbuster", "ddtrace", "elasticapm", "instana", "logfire", "newrelic",
    "opentelemetry", "scout_apm", "sentry_sdk", "signalfx_tracing",
}  # fmt: skip
# The variable in which a watcher keeps the wrapped function, if it encloses other functions too.
_WRAPPED_AS = {"blockbuster": "func"}


def is_mock(thing: Any) -> bool:
    """Whether `unittest.mock` made `thing`, with or without `autospec`."""
    modules = base_modules(type(thing))
    if (inner := getattr(thing, "mock", None)) is not None:
        modules += base_modules(type(inner))
    return not mock.MOCKS.keys().isdisjoint(modules)


def is_stub(thing: Any) -> bool:
    """Whether `thing` is a mock that answers calls itself, unlike a spy made with `wraps`."""
    return is_mock(thing) and not mock.is_spy(thing)


def is_defined_in(function: Any, library: str) -> bool:
    """Whether `library` defines `function`, ignoring the wrappers of `_WATCHERS`."""
    if type(function) is not FunctionType or _origin(function) != library:
        function = unwatched(function)
        function = getattr(function, "__func__", function)
    return type(function) is FunctionType and _origin(function) == library


def author_of(thing: Any) -> str:
    """The module that has written a patch, for a message."""
    # A proxy of wrapt and `functools.wraps` both show the `__module__` of the wrapped function.
    thing = wrapt.wrapper_of(thing)
    if type(thing) is FunctionType:
        return str(thing.__globals__.get("__name__") or "something")
    return str(getattr(thing, "__module__", None) or "something")


def _origin(function: FunctionType) -> str:
    """The package that defines `function`. Uses `__globals__`, because a patch may copy the
    original's `__name__` and `__module__`."""
    return str(function.__globals__.get("__name__", "")).partition(".")[0]


def unwatched(function: Any) -> Any:
    """Removes the wrappers of `_WATCHERS`, from the outside and up to the first other wrapper."""
    while not is_mock(function):
        caller = wrapt.wrapper_of(function)
        while isinstance(caller, partial):
            caller = caller.func
        caller = getattr(caller, "__func__", caller)
        if not isinstance(caller, FunctionType) or _origin(caller) not in _WATCHERS:
            break
        inner = getattr(function, "__wrapped__", None)
        # A bare `partial` around a watcher is not the watcher's, and may fix the address.
        if inner is None and not isinstance(function, partial):
            inner = _enclosed(caller)
        if inner is None:
            break
        function = inner
    return function


def _enclosed(function: FunctionType) -> object:
    """The function that a wrapper's closure captures, or `None` if it is not clear which."""
    cells = [cell.cell_contents for cell in function.__closure__ or ()]
    if name := _WRAPPED_AS.get(_origin(function)):
        return dict(zip(function.__code__.co_freevars, cells)).get(name)
    functions = [one for one in cells if isinstance(one, FunctionType) and _root(one.__module__) not in _WATCHERS]
    # The wrapped function may itself be a watcher's wrapper.
    functions = functions or [one for one in cells if callable(one) and one is not function]
    return functions[0] if len(functions) == 1 else None


def _root(module: Optional[str]) -> str:
    return (module or "").split(".")[0]
