"""The error for a keyword that a call does not take. It names the keyword that was meant."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Callable, TypedDict, TypeVar

from .._signatures import signature_of

F = TypeVar("F", bound=Callable[..., Any])

# The keywords of `threading`, redis-py and other lock libraries, and ours that they may mean.
_SYNONYMS = {
    "timeout": ("block_time", "expiry"),
    **dict.fromkeys(("blocking_timeout", "acquire_timeout", "wait"), ("block_time",)),
    **dict.fromkeys(("ttl", "ex", "expire", "lease", "lock_timeout", "auto_release_time"), ("expiry",)),
    **dict.fromkeys(("auto_renewal", "auto_renew"), ("renew",)),
    "sleep": ("delay",),
    "every": ("period",),
    "period": ("every",),
}
_PURPOSES = {"block_time": " for the longest wait", "expiry": " for the lease"}


class NoKeywords(TypedDict):
    """Type checkers reject each keyword that would go to `**unknown: Unpack[NoKeywords]`."""


def hides_unknown(function: F) -> F:
    """Removes `**unknown` from the signature, so that `help()` and `autospec` do not offer it. A
    wrapper would cost each call a frame."""
    signature = signature_of(function)
    *parameters, unknown = signature.parameters.values()
    assert unknown.kind is unknown.VAR_KEYWORD
    vars(function)["__signature__"] = signature.replace(parameters=parameters)
    del function.__annotations__[unknown.name]
    return function


def unknown_keyword(
    function: Callable[..., Any], unknown: Collection[str], of_constructor: Collection[str] = ()
) -> TypeError:
    """`of_constructor`: the keywords that `function` takes from the constructor of its mutex."""
    from difflib import get_close_matches

    name = next(iter(unknown))
    own = signature_of(function).parameters
    remedies = []
    for meant in _SYNONYMS.get(name) or get_close_matches(name, [*own, *of_constructor], 1, 0.8):
        purpose = _PURPOSES.get(meant, "")
        if meant in own:
            remedies.append(f"pass {meant}={purpose}")
        elif function.__name__ == "try_acquire" and meant in ("block_time", "blocking"):
            remedies.append(f"pass {meant}= to acquire(), because try_acquire() never waits")
        elif meant in of_constructor:
            remedies.append(f"pass {meant}= to the constructor of the mutex{purpose}")
    remedy = ", or ".join(remedies) or f"it takes {', '.join([*own][1:])}"
    return TypeError(f"{function.__qualname__}() got an unexpected keyword argument {name!r}: {remedy}")
