"""What the operations of a `Lock` may use of the lock and of its mutex, whose classes stand above
them. They need the lock itself, because redis-py lets a program replace its attributes and hooks."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal, Optional, Protocol, Union

from .._keys import KeyLike, Name
from .._mutex.inner import MutexInner
from .._settings import Options, Seconds
from .._types import NativeSettings
from .hold import Hold

if TYPE_CHECKING:
    from typing_extensions import Self

Token = Union[str, bytes]
#: What `acquire` does if a failover pause is why it does not get the lock.
OnPause = Literal["return_false", "raise"]


class LocalState(Protocol):
    """`Lock.local`. Its attributes are unset in a thread that has not acquired."""

    #: A `Token` or `None`. It is untyped as in redis-py, whose users call `token.decode()`.
    token: Any
    #: A tuple before the first acquisition, and after unpickling.
    grant: Union[Hold, tuple[object, ...]]


class LockMutex(Protocol):
    """Either `RedisMutex`. In asyncio, the results of its acquisitions are awaitable."""

    redis: object
    delay: Seconds
    renew: Optional[bool]
    prefix: str

    @classmethod
    def _bound(cls, redis_conn: object, options: Options) -> Self: ...
    @property
    def _mutex_inner(self) -> MutexInner: ...
    @property
    def transport(self) -> str: ...
    def acquire(self, key: KeyLike, *, block_time: float, expiry: float) -> object: ...
    def try_acquire(self, key: KeyLike, *, expiry: float) -> object: ...
    def _acquire_with(self, name: Name, settings: NativeSettings) -> object: ...


class AnyLock(Protocol):
    """Either `Lock`. `BaseLock` describes the members."""

    name: KeyLike
    timeout: Optional[Seconds]
    sleep: Seconds
    blocking: bool
    blocking_timeout: Optional[Seconds]
    raise_on_release_error: bool
    local: LocalState
    _redismutex_mutex: LockMutex
    _redismutex_on_pause: OnPause
    _redismutex_renews: bool
    _redismutex_script_owner: type
    _redismutex_client_name: str
    _redismutex_own_methods: object
    _redismutex_last_block: object

    def do_acquire(self, token: Token) -> object: ...
    def do_release(self, expected_token: Token) -> object: ...
    def register_scripts(self) -> None: ...
    def _redismutex_guard_home(self) -> object: ...
