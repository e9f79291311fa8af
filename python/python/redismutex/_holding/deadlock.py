"""Explains a wait that ran out while the caller's transaction kept other locks. Their blocks may
have ended, so nothing in the caller's code shows that it still holds them."""

from __future__ import annotations

from collections.abc import Iterable

from .. import _log
from .._keys import Key, as_bytes, quoted
from .._runtime.interrupts import ignoring_errors
from ..errors import BlockTimeExceedError
from .blocks import keys_of_transaction
from .commits.deferred import own_deferred_names

_MOST_NAMED = 3
_HINT = (
    "take all keys in one call around the transaction, with acquire_all or Django's with_cache_lock(keys=...), "
    "or always in the same order"
)


def explain_deadlock(error: BaseException, known: Iterable[Key] = ()) -> None:
    """Rewrites the message of a timeout. `known`: keys that the caller knows its transaction to hold."""
    if type(error) is not BlockTimeExceedError or error._names_held_locks:
        return
    with ignoring_errors():
        held = {as_bytes(key): key for key in (*known, *keys_of_transaction(), *own_deferred_names())}
        held.pop(as_bytes(error.key or ""), None)
        if not held:
            return
        fact = (
            f"this transaction still holds {_named(list(held.values()))} until its commit, so this is a "
            "deadlock if the other holder waits for it"
        )
        # Any earlier hint is about a holder that goes on by itself.
        error.args = (_log.with_hint(_log.with_fact(_log.without_hint(str(error)), fact), _HINT),)
        error._names_held_locks = True


def _named(keys: list[Key]) -> str:
    names = ", ".join(map(quoted, keys[:_MOST_NAMED]))
    if len(keys) == 1:
        return f"lock {names}"
    return f"{len(keys)} other locks ({names}{', …' if len(keys) > _MOST_NAMED else ''})"
