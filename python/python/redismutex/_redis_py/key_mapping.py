"""What a key is called on the server: by the client's encoding, and by wrappers that put a prefix
before keys.

Finds out by asking the client itself, with a connection that leads nowhere. Must not know what a
lock is.
"""

from __future__ import annotations

from collections.abc import Generator
from types import MemberDescriptorType
from typing import Any, Callable, NamedTuple, Optional

from .._keys import Name
from ..errors import MutexConfigError
from . import patches, proxies

_PROBE = "redismutex:probe"
# Wrappers of wrappers are followed down to this depth.
_DEEPEST = 4


class Names:
    """What one client calls a key."""

    def __init__(self, client: Any, encode: Callable[[Name], bytes], renames: bool) -> None:
        self._client = client
        self._encode = encode
        #: Whether it changes more than the encoding.
        self.renames = renames

    def __call__(self, key: Name) -> bytes:
        if not self.renames:
            return self._encode(key)
        try:
            # Each time: a prefix may depend on the tenant of the request.
            return self._encode(_written(self._client, key).name)
        except _Unclear as unclear:
            # What its own SET would raise: many a prefix takes no bytes.
            raise unclear.__cause__ or MutexConfigError(f"{key!r} cannot be written by this client", key) from None


def names_of(client: Any, renames: bool) -> Optional[Names]:
    """`None`: text is written as UTF-8, as we do ourselves."""
    encode = _encoding(client)
    return Names(client, encode or _utf_8, renames) if renames or encode else None


def renamed_for(client: Any) -> Any:
    """The client that writes for `client`, where that gives it other keys than it was given, or
    runs scripts elsewhere; `None` where it does neither, or where that cannot be seen."""
    try:
        written = _written(client, _PROBE)
        if written.name == _PROBE and written == _run_on(client, _PROBE):
            return None
    except _Unclear:
        return None
    return written.client


def sends_set(client: Any) -> bool:
    """Whether the client's `set` sends a command, and does not answer by itself."""
    try:
        _written(client, _PROBE)
    except _Unclear:
        return False
    return True


def _encoding(client: Any) -> Optional[Callable[[Name], bytes]]:
    """How the client writes text; `None`: as UTF-8."""
    pool = getattr(client, "connection_pool", None)
    try:
        encoder = (client if pool is None else pool).get_encoder()
        codec = encoder.encoding.lower().replace("_", "-")
    except AttributeError:
        return None
    if codec in ("utf-8", "utf8") and encoder.encoding_errors == "strict":
        return None
    if pool is None:
        return _as_bytes(encoder.encode)
    # Its connections know better than its encoder: with hiredis they write UTF-8 whatever that
    # says.
    connection = pool.connection_class(**pool.connection_kwargs)
    return lambda key: _packed(connection.pack_command("SET", key))


def _packed(pieces: Any) -> bytes:
    """The second of two words, as the protocol has them: `*2 $3 SET $1 x`."""
    return b"".join(map(bytes, [pieces] if isinstance(pieces, bytes) else pieces)).split(b"\r\n", 4)[4][:-2]


def _as_bytes(encode: Callable[[Any], Any]) -> Callable[[Name], bytes]:
    return lambda key: bytes(encode(key))


def _utf_8(key: Name) -> bytes:
    return key.encode() if isinstance(key, str) else key


# --- a client that sends nothing


class _Unclear(Exception):
    """It did something else than to send a command."""


class _Sent(BaseException):
    """What would have been sent, and by which client. No `except Exception` on the way may stop
    it."""

    def __init__(self, words: tuple[Any, ...], client: Any) -> None:
        self.words = words
        self.client = client


class _Written(NamedTuple):
    name: Name
    client: Any


class _Nothing:
    """What a connection that leads nowhere answers, awaited or not."""

    def __bool__(self) -> bool:
        return False

    def __await__(self) -> Generator[Any, None, _Nothing]:
        return self
        yield


class _Nowhere:
    """Stands for a pool, for its connection and for the connection's retries."""

    def __init__(self, client: Any) -> None:
        self.client = client
        self.connection_kwargs = client.connection_pool.connection_kwargs
        self.get_encoder = client.connection_pool.get_encoder
        self.retry = self

    def get_connection(self, *_: Any, **__: Any) -> _Nowhere:
        return self

    def call_with_retry(self, do: Callable[[], Any], *_: Any, **__: Any) -> Any:
        return do()

    def send_command(self, *words: Any, **_: Any) -> None:
        raise _Sent(words, self.client)

    def __await__(self) -> Generator[Any, None, _Nowhere]:
        return self
        yield

    def __getattr__(self, name: str) -> Callable[..., _Nothing]:
        if name.startswith("__"):
            raise AttributeError(name)
        return lambda *_, **__: _Nothing()


def _written(client: Any, key: Name) -> _Written:
    """What SET writes to, told to write to `key`: there 1.0.0 and everybody else has the lock."""
    sent = _sent(client, lambda twin: twin.set(key, ""))
    return _Written(_name(sent, 1), sent.client)


def _run_on(client: Any, key: Name) -> _Written:
    """The last of a script's keys, told to run on `key`."""
    sent = _sent(client, lambda twin: twin.evalsha("0" * 40, 2, key, key))
    return _Written(_name(sent, 4), sent.client)


def _name(sent: _Sent, place: int) -> Name:
    name = sent.words[place] if len(sent.words) > place else None
    if not isinstance(name, (str, bytes)):
        raise _Unclear
    return name


def _sent(client: Any, call: Callable[[Any], Any]) -> _Sent:
    """What `call` makes the client send."""
    try:
        result = call(_twin(client))
        if hasattr(result, "send"):
            # A coroutine: nothing in it waits for anything.
            try:
                result.send(None)
            finally:
                result.close()
    except _Sent as sent:
        return sent
    except Exception as error:
        raise _Unclear from error
    raise _Unclear


def _twin(client: Any, depth: int = 0) -> Any:
    """A copy of a client, or of a wrapper of clients, that is connected to nothing."""
    if patches.is_mock(client) or depth > _DEEPEST:
        raise _Unclear
    state = _state(client)
    # Before there is a copy, which may close the connections that it has when it goes.
    nowhere = {name: _twin(proxies.behind(one), depth + 1) for name, one in state.items() if _is_client(one)}
    if "connection_pool" in state:
        nowhere.update(connection_pool=_Nowhere(client), connection=None)
    if not nowhere:
        return _listening(client)
    twin = object.__new__(type(client))
    for name, value in {**state, **nowhere}.items():
        # The class may have a way of its own to set attributes.
        object.__setattr__(twin, name, value)
    return twin


def _is_client(thing: Any) -> bool:
    try:
        return callable(getattr(thing, "evalsha", None))
    except Exception:
        # A proxy of something that is not there now.
        return False


def _state(thing: Any) -> dict[str, Any]:
    """The attributes of an object, also those in slots, as asyncio's cluster has them."""
    state = dict(_namespace(thing))
    for cls in type(thing).__mro__:
        slots = [name for name, one in vars(cls).items() if type(one) is MemberDescriptorType]
        state.update({name: getattr(thing, name) for name in slots if hasattr(thing, name)})
    return state


def _namespace(thing: Any) -> dict[str, Any]:
    """Its own: a wrapper that passes on whatever it does not know would answer with its
    client's."""
    try:
        found: dict[str, Any] = object.__getattribute__(thing, "__dict__")
    except AttributeError:
        return {}
    return found


def _listening(client: Any) -> Any:
    """The same for a client that has no pool, as those of clusters."""

    def execute_command(_: Any, *words: Any, **__: Any) -> None:
        raise _Sent(words, client)

    library = library_class(client)
    if library is None:
        raise _Unclear
    # Between the client's own class and its library's, where `super()` leads.
    kinds = (type(client),) if type(client) is not library else ()
    listener = type("Listener", (library,), {"execute_command": execute_command})
    return sharing(client, type("Twin", (*kinds, listener), {}))


def library_class(client: Any) -> Any:
    """The class of redis-py or valkey-py that a client's class derives from."""
    return next((cls for cls in type(client).__mro__ if cls.__module__.split(".")[0] in ("redis", "valkey")), None)


def sharing(client: Any, kind: Any) -> Any:
    """An object of another class with the state of `client`, which must not end what that has
    open."""
    twin: Any = object.__new__(type(kind.__name__, (kind,), {"__del__": lambda _: None}))
    for name, value in _state(client).items():
        object.__setattr__(twin, name, value)
    # The same, so that each sees what the other changes.
    twin.__dict__ = _namespace(client)
    return twin
