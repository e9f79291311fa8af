"""The exit code for which an exception stands."""

from __future__ import annotations

import sys
from typing import Optional

# The modules whose public exception `Exit` ends a command as `sys.exit` would.
_MODULES_WITH_EXIT = ("click.exceptions", "typer")


def exit_code_of(error: Optional[BaseException], repeats: bool = False) -> int:
    """The exit code of a program that ends with this exception. If the job `repeats`, an exit is
    that of the service, and leaves the run unfinished."""
    if error is None:
        return 0
    code = _requested_exit(error)
    if code is None or isinstance(code, int):
        return (code or 0) & 0xFF or int(repeats)
    return 1


def _requested_exit(error: BaseException) -> object:
    """The argument of `sys.exit` for which `error` stands."""
    if isinstance(error, SystemExit):
        return error.code
    for module in _MODULES_WITH_EXIT:
        kind = getattr(sys.modules.get(module), "Exit", None)
        if isinstance(kind, type) and isinstance(error, kind):
            return getattr(error, "exit_code", 1)
    return 1
