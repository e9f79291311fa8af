"""Why a client needs the client transport. A reason is a `str`, whose class may change the warning."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True)
class UnsupportedClient:
    """The reason why a native connection cannot reproduce a client."""

    reason: str
    #: The settings of redismutex that the client has been given by mistake.
    lock_settings: tuple[str, ...] = ()


class Mocked(str):
    """A reason that is a test's mock, and so needs no warning."""


class Remediable(str):
    """A reason that a URL or a plain client would not remove."""

    remedy: str


def with_remedy(text: str, remedy: str) -> str:
    reason = Remediable(text)
    reason.remedy = remedy
    return reason


def given(settings: Sequence[str], subject: str = "it has") -> str:
    """The reason for `settings` that a native connection cannot reproduce."""
    text = f"{subject} been given {', '.join(settings)}"
    if not any(name.endswith("_connect_func") for name in settings):
        return text
    return with_remedy(text, "log in with a credential_provider instead of that hook")
