"""The shapes of what goes between Python and `_core`, and what both transports can do."""

from __future__ import annotations

from typing import Any, Callable, Optional, Protocol, TypedDict, Union

from ._keys import Name

# value, seconds left, fence, label, since (seconds since 1970)
HolderParts = tuple[str, Optional[float], Optional[int], Optional[str], Optional[float]]
# due, started, ended (seconds since 1970), exit code, tries, label, whether it goes on
LastRunParts = tuple[float, float, Optional[float], Optional[int], int, Optional[str], bool]
# The run that had the turn, and when the next one is due.
TurnOver = tuple[LastRunParts, float]
# When a run is due: a period or a crontab line, its time zone, and `max_late`; times in seconds.
When = tuple[Union[float, str], Optional[str], Optional[float]]
Who = tuple[Optional[str], Optional[str]]


class NativeSettings(TypedDict):
    block_time: float
    delay: float
    #: `None`: the default of this server.
    expiry: Optional[float]
    renew: bool
    max_hold: Optional[float]
    label: str


class Failover(TypedDict):
    """`None`: as the URL says, or as the core does unless told."""

    longest_lease: Optional[float]
    grants_at_once: Optional[bool]
    acknowledged_by: Optional[int]


class Server(TypedDict):
    url: str
    # Further ones, independent, that vote with it.
    others: list[str]
    username: Optional[str]
    password: Optional[str]
    credentials: Optional[Callable[[], Who]]
    tls_roots: Optional[bytes]
    tls_client: Optional[tuple[bytes, bytes]]
    failover: Failover
    # The rest is Python's alone. What the client calls a key, where that is not plain UTF-8.
    names: Optional[Callable[[Union[str, bytes]], bytes]]
    # The client as it was given, where it stands for another one in another context.
    proxy: Any
    # The client to go through if only its TLS library accepts the certificates.
    fallback: Any


class LeaseView(Protocol):
    """What a grant of either kind says of its lock."""

    @property
    def value(self) -> str: ...
    @property
    def fence(self) -> Optional[int]: ...
    @property
    def due(self) -> Optional[float]:
        """Since when the run is due that goes on under it; `None`: there is none."""

    def remaining(self) -> float: ...
    def renewal_fault(self) -> Optional[str]: ...
    def is_valid(self) -> bool: ...
    def is_lost(self) -> bool: ...
    def leak(self) -> None: ...


class Grant(LeaseView, Protocol):
    """One lock that is held, however it is reached."""

    def lost_within(self, seconds: float) -> bool: ...
    def extend(self, expiry: float) -> None: ...
    def note_end(self, exit_code: int) -> None: ...
    def release(self) -> None: ...
    def give_back(self) -> None:
        """In the background, unless it is released."""


class AwaitedGrant(LeaseView, Protocol):
    """The same, awaited."""

    async def wait_lost(self) -> None: ...
    async def extend(self, expiry: float) -> None: ...
    async def note_end(self, exit_code: int) -> None: ...
    async def release(self) -> None: ...
    def give_back(self) -> None:
        """In the background, unless it is released."""


class Transport(Protocol):
    """The way to the server, with settings."""

    def configured(self, settings: NativeSettings) -> Transport: ...
    def acquire(self, key: Name, token: Optional[str] = None) -> Grant: ...
    def try_acquire(self, key: Name, token: Optional[str] = None) -> Optional[Grant]: ...
    def adopt(self, key: Name, token: str) -> Grant: ...
    def once(self, key: Name, when: When, retries: int) -> Union[Grant, TurnOver]: ...
    def holder(self, key: Name) -> Optional[HolderParts]: ...
    def release_by_force(self, key: Name) -> bool: ...
