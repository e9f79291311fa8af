"""The leases that clients declare for each family of keys, and a restart that opens keys early."""

from __future__ import annotations

import hashlib

from support.processes import end
from support.servers import Server

LEASES = "redismutex:{0}:leases"
#: The lease that needs no declaration, in seconds.
UNDECLARED = 7
_FIELDS = 1024
_HOUR_US = 3600 * 10**6


def bound_of(server: Server, key: str) -> int:
    """For how many seconds `key` waits after a restart."""
    family = "".join(f"{part}:" for part in key.split(":") if part and not any(map(str.isdigit, part)))
    field = int(hashlib.sha1(family.encode()).hexdigest()[:3], 16) % _FIELDS
    with server.client() as conn:
        declared = conn.hget(LEASES, str(field))
    return UNDECLARED if declared is None else int(declared.split()[0])


def restart_with_old_declarations(server: Server) -> None:
    """Restarts with all data. The hash becomes an hour older, because a new one opens no key."""
    with server.client() as conn:
        assert conn.exists(LEASES)
        conn.hincrby(LEASES, "born", -_HOUR_US)
        conn.save()
    end(server.process)
    server.start()
