"""Finds the client that commands go through, behind the user's proxies and renaming wrappers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Optional

from .._origins import qualified_name
from ..errors import MutexConfigError
from . import overrides, proxies, reasons
from .key_mapping import KeyMapper, key_mapper, renaming_target
from .library import library_class, single_server_class
from .probe import intercepts_lookups, rebind
from .wrappers import is_stub


@dataclass(frozen=True)
class ClientProfile:
    """How to lock with a user's client, given its wrappers and overridden methods."""

    #: The client to send commands through.
    client: Any
    #: Maps keys to their names on the server; `None` if they are unchanged.
    names: Optional[KeyMapper]
    #: Why a native connection cannot replace the client; `None` if it can.
    reason: Optional[str]


def profile(connection: Any) -> ClientProfile:
    """Inspects a client without sending a command."""
    client = proxies.unwrap(connection)
    if is_stub(client):
        # Probing a mock for its key names would only return more mocks.
        return ClientProfile(client, None, reasons.Mocked("it is a mock"))
    override = overrides.client_override(client)
    if override is None and not intercepts_lookups(client):
        return ClientProfile(client, key_mapper(client, False), overrides.single_connection_reason(client))
    can_probe = not overrides.is_mocked(client) and not overrides.is_patched(client, "set")
    target = renaming_target(client) if can_probe else None
    if target is None and override is not None:
        return ClientProfile(client, key_mapper(client, False), override)
    names = key_mapper(client, True, is_tentative=target is None)
    target = client if target is None else target
    # A wrapper may rename keys in only some commands, but all keys of a lock must be renamed alike.
    # So commands bypass the wrapper, and a `KeyMapper` renames the keys.
    base = single_server_class(target)
    if base is None:
        # `target` is a cluster client, which has no single pool to build a new client on.
        return ClientProfile(rebind(target, library_class(target)), names, override)
    single = overrides.single_connection_reason(target)
    bare = rebind(target, base) if single else base(connection_pool=target.connection_pool)
    return ClientProfile(bare, names, overrides.pool_override(bare) or single)


def profile_for_commands(connection: Any) -> ClientProfile:
    """The profile for the client transport. Raises if the client's renaming cannot be
    reproduced."""
    found = profile(connection)
    if found.names is not None and found.names.renames and renaming_target(found.client) is not None:
        raise MutexConfigError(
            f"{qualified_name(type(proxies.unwrap(connection)))} changes keys in a way that cannot be followed: "
            "pass a plain client, and pass the key prefix as prefix="
        )
    return found
