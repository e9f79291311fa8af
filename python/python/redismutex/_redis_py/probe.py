"""Runs a method on a copy of a client that has no connection, and catches its first command."""

from __future__ import annotations

from collections.abc import Generator
from functools import partial
from types import CellType, FunctionType, MemberDescriptorType, MethodType
from typing import Any, Callable

from .._origins import members_of
from .._runtime.interrupts import raise_if_interrupt
from . import proxies
from .library import library_class
from .wrappers import is_mock

_MAX_DEPTH = 4


class ProbeError(Exception):
    """The probed client did not send the expected command."""


class _InterceptedCommand(BaseException):
    """Carries an intercepted command and its client. A `BaseException`, so that no `except
    Exception` in a wrapper catches it."""

    def __init__(self, words: tuple[Any, ...], client: Any) -> None:
        self.words = words
        self.client = client


class _NullReply:
    """The falsy, awaitable result of the other methods of `_NullConnection`."""

    def __bool__(self) -> bool:
        return False

    def __await__(self) -> Generator[Any, None, _NullReply]:
        return self
        yield


class _NullConnection:
    """Stands in for a pool, its connection and its retry policy. Raises at the first command."""

    def __init__(self, client: Any) -> None:
        self.client = client
        self.connection_kwargs = client.connection_pool.connection_kwargs
        self.get_encoder = client.connection_pool.get_encoder
        self.retry = self

    def get_connection(self, *_: Any, **__: Any) -> _NullConnection:
        return self

    def call_with_retry(self, do: Callable[[], Any], *_: Any, **__: Any) -> Any:
        return do()

    def send_command(self, *words: Any, **_: Any) -> None:
        raise _InterceptedCommand(words, self.client)

    def __await__(self) -> Generator[Any, None, _NullConnection]:
        return self
        yield

    def __getattr__(self, name: str) -> Callable[..., _NullReply]:
        if name.startswith("__"):
            raise AttributeError(name)
        return lambda *_, **__: _NullReply()


def intercept(client: Any, call: Callable[[Any], Any]) -> _InterceptedCommand:
    """Runs `call` on a disconnected copy of the client and returns the first command."""
    try:
        result = call(_disconnected_copy(client))
        if hasattr(result, "send"):
            # `result` is a coroutine that never suspends, so one `send` runs it.
            try:
                result.send(None)
            finally:
                result.close()
    except _InterceptedCommand as sent:
        return sent
    except Exception as error:
        raise_if_interrupt(error)
        raise ProbeError from error
    raise ProbeError


def is_probe(client: Any) -> bool:
    """Whether `client` is a disconnected copy, for which its own `lock()` may make a `Lock`."""
    return isinstance(getattr(client, "connection_pool", None), _NullConnection)


def intercepts_lookups(client: Any) -> bool:
    """Whether the client's class can replace any method at the moment it is looked up."""
    lookup: object = type(client).__getattribute__
    return lookup is not object.__getattribute__


def _disconnected_copy(client: Any, depth: int = 0) -> Any:
    """Copies a client or a wrapper of clients, replacing each pool with a `_NullConnection`."""
    if is_mock(client) or depth > _MAX_DEPTH:
        raise ProbeError
    state = _state(client)
    # Build the replacements before `twin`: a half-built copy could close the real connections in
    # `__del__`.
    nowhere = {
        name: _disconnected_copy(proxies.unwrap(one), depth + 1) for name, one in state.items() if _is_client(one)
    }
    if "connection_pool" in state:
        nowhere.update(connection_pool=_NullConnection(client), connection=None)
    if not nowhere:
        return _intercepting_copy(client)
    twin = object.__new__(type(client))
    for name, value in {**state, **nowhere}.items():
        # Bypasses a custom `__setattr__`.
        object.__setattr__(twin, name, _redirected(value, client, twin))
    return twin


def _redirected(value: Any, client: Any, twin: Any, depth: int = 0) -> Any:
    """Copies a stored wrapper of a method so that it calls `twin`. Otherwise a probe would reach
    the server through `client`."""
    kind = type(value)
    if value is client:
        return twin
    if depth > _MAX_DEPTH or kind not in (MethodType, FunctionType, partial, dict):
        return value
    inner = partial(_redirected, client=client, twin=twin, depth=depth + 1)
    if kind is dict:
        # `__getattribute__` may cache its wrappers.
        return {name: inner(one) for name, one in value.copy().items()} if intercepts_lookups(client) else value
    if kind is MethodType:
        return MethodType(inner(value.__func__), twin) if value.__self__ is client else value
    if kind is partial:
        return partial(inner(value.func), *map(inner, value.args), **value.keywords)
    try:
        cells = tuple(CellType(inner(cell.cell_contents)) for cell in value.__closure__ or ())
    except ValueError:
        # A variable of the closure is not assigned yet.
        return value
    defaults = tuple(map(inner, value.__defaults__ or ()))
    copied = FunctionType(value.__code__, value.__globals__, value.__name__, defaults, cells)
    copied.__kwdefaults__ = value.__kwdefaults__
    copied.__dict__ = value.__dict__
    return copied


def _is_client(thing: Any) -> bool:
    try:
        return callable(getattr(thing, "evalsha", None))
    except Exception as error:
        raise_if_interrupt(error)
        # A context-local proxy raises while it is unbound.
        return False


def _state(thing: Any) -> dict[str, Any]:
    """All attributes of an object, including slots, which the asyncio cluster client uses."""
    state = dict(_namespace(thing))
    slots = [name for name, one in members_of(type(thing)) if type(one) is MemberDescriptorType]
    state.update({name: getattr(thing, name) for name in slots if hasattr(thing, name)})
    return state


def _namespace(thing: Any) -> dict[str, Any]:
    """The object's own `__dict__`. A delegating wrapper's `__getattr__` would return the inner
    client's."""
    try:
        found: dict[str, Any] = object.__getattribute__(thing, "__dict__")
    except AttributeError:
        return {}
    return found


def _intercepting_copy(client: Any) -> Any:
    """A copy that intercepts `execute_command`, for a client without a pool, such as a
    cluster's."""

    def execute_command(_: Any, *words: Any, **__: Any) -> None:
        raise _InterceptedCommand(words, client)

    library = library_class(client)
    if library is None:
        raise ProbeError
    # The intercepting class goes between the subclass and its library base, so `super()` reaches
    # it.
    kinds = (type(client),) if type(client) is not library else ()
    interceptor = type("Interceptor", (library,), {"execute_command": execute_command})
    return rebind(client, type("Twin", (*kinds, interceptor), {}))


def rebind(client: Any, kind: Any) -> Any:
    """An instance of `kind` that shares the state of `client` and closes nothing when dropped."""
    twin: Any = object.__new__(type(kind.__name__, (kind,), {"__del__": lambda _: None}))
    for name, value in _state(client).items():
        object.__setattr__(twin, name, value)
    # Both objects share one `__dict__`, so that a change through either affects both.
    twin.__dict__ = _namespace(client)
    return twin
