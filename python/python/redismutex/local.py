"""A private server for trying and testing: one for each user on each machine, on a unix socket.

Not for production: the server keeps nothing on disk and ends with the machine. `redismutex --local`
uses the same server. Not available on Windows.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from urllib.parse import quote

from . import _core
from ._log import logger
from ._settings import switch
from .errors import MutexConfigError

__all__ = ["local_server", "stop_local_server"]

# Raises the soft limits to the hard ones, because the server long outlives its first client. The
# shell exits at once, which leaves this process no child to wait for.
_LAUNCHER = """
umask 077
for limit in d f n t v; do ulimit -S -$limit "$(ulimit -H -$limit)"; done 2>/dev/null
"$@" &
"""


def local_server() -> str:
    """Returns the URL of the private server, and starts the server unless it is running.

    All processes of this user share the server, including `redismutex --local`, and it keeps
    running until `stop_local_server`. Needs `valkey-server` or `redis-server` on the PATH. Raises
    `MutexUnavailableError` if a server runs but does not answer: locks may be held there.
    """
    start_warning = _server().ensure_running()
    if start_warning is not None:
        logger.warning(start_warning)
    return f"redis+unix://{quote(_server().socket())}"


def stop_local_server(*, force: bool = False) -> bool:
    """Stops the private server. Returns whether it was running.

    Args:
        force: Whether to stop the server although locks are held there, and to kill it if it does
            not answer. The default is `False`.

    Raises:
        MutexError: Locks are held on the server, and `force` is off.
    """
    return _server().stop(switch("force", force))


def _server() -> type[_core.PrivateServer]:
    if sys.platform == "win32":
        raise MutexConfigError(
            "the private server is not available on Windows: start Redis or Valkey in WSL or in a container, and "
            'pass its URL, as in RedisMutex("redis://localhost:6379")'
        )
    return _core.PrivateServer


def _launch(
    wrapper: list[str], server: list[str], environment: list[tuple[str, str]], directory: Path, log: int
) -> bool:
    """Called by `PrivateServer.ensure_running`. Returns whether the launcher succeeded."""
    exit_code = subprocess.call(
        [*wrapper, "/bin/sh", "-c", _LAUNCHER, "sh", *server],
        cwd=directory,
        env=dict(environment),
        stdin=subprocess.DEVNULL,
        stdout=log,
        stderr=log,
        # Signals to this process group must not reach the server.
        start_new_session=True,
    )
    return exit_code == 0
