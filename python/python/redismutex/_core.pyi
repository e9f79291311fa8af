"""The mechanism, written in Rust. Private: use `redismutex` and `redismutex.aio`."""

from collections.abc import Callable
from types import TracebackType
from typing import Any, ClassVar, final

from typing_extensions import Self, TypeAlias

from ._keys import Name
from ._types import HolderParts, NativeSettings, Server, TurnOver, When

__version__: str
__all__ = [
    "DEFAULT_BLOCK_TIME",
    "DEFAULT_DELAY",
    "DEFAULT_EXPIRY",
    "LONGEST",
    "SHORTEST_DELAY",
    "SHORTEST_EXPIRY",
    "Acquisition",
    "AsyncGuard",
    "AsyncMutex",
    "Block",
    "Change",
    "Cleanup",
    "Dialect",
    "Done",
    "Exchange",
    "Extension",
    "Fault",
    "Finalizer",
    "ForcedRelease",
    "Grant",
    "Guard",
    "Mutex",
    "NoteEnd",
    "Once",
    "Operation",
    "PrivateServer",
    "Reactor",
    "Release",
    "Request",
    "Run",
    "Unentered",
    "__version__",
    "inspect",
    "inspected",
    "now",
    "settle",
    "unquote_url",
    "url_address",
]

# --- the limits and defaults of the settings, in seconds

DEFAULT_BLOCK_TIME: float
DEFAULT_DELAY: float
DEFAULT_EXPIRY: float
SHORTEST_DELAY: float
SHORTEST_EXPIRY: float
LONGEST: float

def now() -> int:
    """The clock that leases are measured by, in nanoseconds."""

def settle() -> None:
    """The process ends: waits, but not for long, for what was thrown away, and has what is thrown
    away from now on waited for in the same way."""

# --- what `with` blocks enter and leave

class Block:
    """The base of all that holds a lock for a `with` block; no exception of a signal handler comes
    between it and the block. A subclass has `_enter()`, `_leave(error)` and `_give_back()`."""

    def __new__(cls, *_args: Any, **_options: Any) -> Self: ...
    def __enter__(self) -> Self: ...
    def __exit__(
        self, _kind: type[BaseException] | None, error: BaseException | None, _trace: TracebackType | None
    ) -> None: ...

@final
class Unentered:
    """Belongs to what `acquire_lock` returns. Thrown away before a block has entered that, it leaves
    the lock to the thread; but where an exception ends the caller, to nobody."""

    def __new__(cls, hold: Any, reference: Any, kept: dict[Any, Any]) -> Unentered: ...

@final
class Finalizer:
    """Calls `work` when its owner is thrown away."""

    def __new__(cls, work: Callable[[], None]) -> Finalizer: ...
    def run(self) -> None:
        """Calls it now, unless that is done."""

    def cancel(self) -> None: ...

# --- natively, blocking

@final
class Mutex:
    """A connection and settings."""

    def __new__(cls, server: Server, expiry: float | None) -> Mutex:
        """`expiry`: how long the first locks last, in seconds; `None`: the default of the server."""

    def configured(self, settings: NativeSettings) -> Mutex:
        """The same connection with these settings."""

    def acquire(self, key: Name, token: str | None = None) -> Guard: ...
    def try_acquire(self, key: Name, token: str | None = None) -> Guard | None: ...
    def adopt(self, key: Name, token: str) -> Guard:
        """Takes over the lock that stands under `token`."""

    def once(self, key: Name, when: When, retries: int) -> Guard | TurnOver:
        """The lock under which the run of this period goes on; or the run that there was and when
        the next is due."""

    def holder(self, key: Name) -> HolderParts | None: ...
    def release_by_force(self, key: Name) -> bool: ...

@final
class Guard:
    """A lock that is held. Dropped, it is given back by the background."""

    @property
    def value(self) -> str: ...
    @property
    def fence(self) -> int | None: ...
    @property
    def due(self) -> float | None:
        """Since when the run is due that goes on under it; `None`: there is none."""

    def remaining(self) -> float: ...
    def renewal_fault(self) -> str | None:
        """Why the last renewal failed, if it did."""

    def is_valid(self) -> bool: ...
    def is_lost(self) -> bool: ...
    def lost_within(self, seconds: float) -> bool:
        """Waits for up to this many seconds for the loss; returns whether it came."""

    def extend(self, expiry: float) -> None: ...
    def note_end(self, exit_code: int) -> None:
        """Notes how the run of a period went."""

    def release(self) -> None: ...
    def leak(self) -> None: ...
    def give_back(self) -> None:
        """Gives it back in the background, unless that is done."""

# --- natively, in an event loop

@final
class Reactor:
    """What one event loop has to do for its connections."""

    def __new__(cls) -> Reactor: ...
    def fileno(self) -> int:
        """The bell, to be watched."""

    def turn(self, fd: int | None = None) -> tuple[list[int], list[int], list[int], list[int]] | None:
        """Reads and writes `fd` if it is given, then does whatever there is to do. Completes the
        futures of what is done. Returns which sockets to read, no more to read, to write, no more
        to write, where that changed."""

@final
class Operation:
    """Begun with `start`, ended with `result` or `cancel`."""

    def start(self, awaited: Any) -> None:
        """Begins with the reactor's next turn, to be taken right after. `awaited`: a weak reference
        to the future that is completed at its end."""

    def cancel(self) -> None:
        """Cancels it, and releases what it has acquired."""

    def result(self) -> Any: ...

@final
class AsyncMutex:
    """A connection that an event loop reads, and settings."""

    def __new__(cls, reactor: Reactor, server: Server, expiry: float | None) -> AsyncMutex: ...
    def configured(self, settings: NativeSettings) -> AsyncMutex: ...
    def acquire(self, key: Name, token: str | None = None) -> Operation: ...
    def try_acquire(self, key: Name, token: str | None = None) -> Operation: ...
    def adopt(self, key: Name, token: str) -> Operation: ...
    def once(self, key: Name, when: When, retries: int) -> Operation: ...
    def holder(self, key: Name) -> Operation: ...
    def release_by_force(self, key: Name) -> Operation: ...

@final
class AsyncGuard:
    """A lock that is held. Dropped, it is given back; the socket is never waited for."""

    @property
    def value(self) -> str: ...
    @property
    def fence(self) -> int | None: ...
    @property
    def due(self) -> float | None:
        """Since when the run is due that goes on under it; `None`: there is none."""

    def remaining(self) -> float: ...
    def renewal_fault(self) -> str | None:
        """Why the last renewal failed, if it did."""

    def is_valid(self) -> bool: ...
    def is_lost(self) -> bool: ...
    def lost(self) -> Operation:
        """Completes when the lock is lost."""

    def extend(self, expiry: float) -> Operation: ...
    def note_end(self, exit_code: int) -> Operation: ...
    def release(self) -> Operation: ...
    def leak(self) -> None: ...
    def give_back(self) -> None:
        """Gives it back in the background, unless that is done."""

# --- the lock over the user's own client

@final
class Request:
    """To be made with an `Exchange`."""

@final
class Dialect:
    """What the server of a client understands, as far as is known."""

    def __new__(cls, has_scripts: bool) -> Dialect: ...
    @property
    def has_queue(self) -> bool:
        """Whether waiters can stand in the server's queue."""

    def take_warning(self) -> str | None:
        """Returns a new fallback once: what it costs, and what the server said."""

@final
class Run:
    """A script to be run."""

    @property
    def source(self) -> str | None:
        """The script in full, to be sent by `EVAL`; `None`: the server may know its digest."""

    @property
    def digest(self) -> str: ...
    @property
    def keys(self) -> list[bytes]:
        """KEYS; the first is the lock."""

    @property
    def args(self) -> list[bytes]:
        """ARGV."""

@final
class Change:
    """A command to be sent if `token` stands under `lock`, in one step with looking. The reply is 1
    if it did, else 0."""

    @property
    def lock(self) -> bytes: ...
    @property
    def token(self) -> bytes: ...
    @property
    def words(self) -> list[bytes]: ...
    @property
    def unless_lasting(self) -> int | None:
        """Where the lock lasts for that many milliseconds, nothing needs to be sent."""

@final
class Exchange:
    """One request on its way, by a script, or by plain commands where scripts are refused."""

    def __new__(cls, dialect: Dialect, request: Request) -> Exchange: ...
    def step(self) -> Run | Change | list[bytes] | None:
        """A script, a change, or the words of a command; `None`: this object is the reply."""

    def answered(self, reply: Any) -> None: ...

@final
class Fault:
    """Why there is no reply."""

    @staticmethod
    def of_server(error: str) -> Fault:
        """The server refused, with these words."""

    @staticmethod
    def unknown(why: str) -> Fault:
        """Nobody knows whether the server ran the request."""

@final
class Done:
    """An operation is over."""

    @property
    def value(self) -> Any:
        """What came of it."""

# What an operation says is to be done next: a request, a number of seconds to wait, or nothing.
# Its method `answered` takes the `Exchange` that has made the request.
_Step: TypeAlias = Request | float | Done

@final
class Acquisition:
    """An acquisition on its way."""

    def __new__(
        cls,
        key: Name,
        token: str,
        settings: NativeSettings,
        has_scripts: bool,
        giver: str | None,
    ) -> Acquisition:
        """`giver`: takes over the lock that stands under this owner token, and none else."""

    def step(self, is_first: bool) -> _Step:
        """Done with a `Grant`. `is_first` is ignored."""

    def answered(self, reply: Any) -> None: ...
    def look(self) -> None:
        """The lock may be free: the next step is a request."""

    def defer_queue(self) -> None:
        """Sends requests without a queue entry until `join_queue` is called."""

    def join_queue(self, channel: str | None) -> None:
        """Queues as a waiter that is woken on `channel`, or as one that polls."""

    def without_scripts(self) -> None:
        """The server runs no scripts after all. To be told before the reply that goes with it."""

    def cleanup(self) -> Cleanup | None:
        """Releases what it may have acquired; `None`: nothing."""

@final
class Grant:
    """A lock that is held."""

    @property
    def token(self) -> str: ...
    @property
    def fence(self) -> int | None: ...
    @property
    def due(self) -> float | None:
        """Since when the run is due that goes on under it; `None`: there is none."""

    def remaining(self) -> float: ...
    def renewal_fault(self) -> str | None:
        """Why the last renewal failed, if it did."""

    def is_valid(self) -> bool: ...
    def is_lost(self) -> bool: ...
    def renewal_due(self) -> float:
        """In how many seconds it is to be renewed."""

    def renew(self) -> Extension: ...
    def extend(self, expiry: float) -> Extension: ...
    def note_end(self, exit_code: int) -> NoteEnd: ...
    def release(self) -> Release: ...
    def leak(self) -> None: ...

@final
class Once:
    """A request to do the run of a period on its way."""

    def __new__(
        cls,
        key: Name,
        token: str,
        settings: NativeSettings,
        when: When,
        retries: int,
    ) -> Once: ...
    @staticmethod
    def check(when: When) -> None:
        """Raises for a schedule that is invalid."""

    def step(self, is_first: bool) -> _Step:
        """Done with a `Grant`, or with the run that had the turn and when the next one is due."""

    def answered(self, reply: Any) -> None: ...
    def look(self) -> None: ...
    def cleanup(self) -> Cleanup | None: ...

@final
class NoteEnd:
    """The end of a run on its way to the server."""

    def step(self) -> _Step: ...
    def answered(self, reply: Any) -> None: ...

@final
class Extension:
    """A renewal or an extension on its way."""

    def step(self) -> _Step:
        """Done with the seconds until the next renewal, or `None` where nothing is left to
        renew."""

    def answered(self, reply: Any) -> None: ...

@final
class Release:
    """A lock on its way back."""

    def step(self) -> _Step: ...
    def answered(self, reply: Any) -> None: ...
    def cleanup(self) -> Cleanup:
        """The same for the background."""

@final
class Cleanup:
    """Gives back what is left of an acquisition or a release."""

    @property
    def is_in_doubt(self) -> bool:
        """Whether an earlier request may still take the lock, so that one reply is not enough."""

    def step(self) -> _Step: ...
    def answered(self, reply: Any) -> None: ...

@final
class ForcedRelease:
    """Takes a lock away from its holder."""

    def __new__(cls, key: Name) -> ForcedRelease: ...
    def step(self) -> _Step:
        """Done with whether anybody held it."""

    def answered(self, reply: Any) -> None: ...

def inspect(key: Name) -> Request: ...
def inspected(key: Name, reply: Any) -> HolderParts | None: ...

@final
class PrivateServer:
    """What is agreed on about the private server of a user, with the command line too."""

    VARIABLE: ClassVar[str]
    LOCK: ClassVar[str]
    SOCKET: ClassVar[str]
    LOG: ClassVar[str]
    PROGRAMS: ClassVar[list[str]]
    OPTIONS: ClassVar[list[str]]
    SCOPE: ClassVar[list[str]]
    LINGERING: ClassVar[str]

    @staticmethod
    def directory(own: str | None, user: int) -> str: ...
    @staticmethod
    def former_directories(runtime_dir: str | None, temp_dir: str | None, user: int) -> list[str]: ...

def url_address(url: str) -> str:
    """A URL without its logins and parameters. Raises `ValueError`, which repeats nothing of it."""

def unquote_url(url: str) -> str: ...
