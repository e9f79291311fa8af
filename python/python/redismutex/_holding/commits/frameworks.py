"""Begins to listen to each framework at the first lock after the program has imported it."""

from __future__ import annotations

from typing import Protocol

from ..._runtime.interrupts import ignoring_errors
from . import django

#: The modules of the frameworks to which nothing listens yet.
unheard = {"django.db", "sqlalchemy.engine", "sqlalchemy.orm"}


class _Listener(Protocol):
    def is_ready(self) -> bool: ...
    def listen(self) -> None: ...


def listen_to(framework: str) -> None:
    """Threads whose first locks coincide may both listen, and then note each statement twice. That
    does no harm, and neither of them goes on before its statements are noted."""
    with ignoring_errors():
        listener = _listener_of(framework)
        if listener.is_ready() and framework in unheard:
            try:
                listener.listen()
            finally:
                # After an error, another try would wrap the same methods again at each lock.
                unheard.discard(framework)


def _listener_of(framework: str) -> _Listener:
    if framework == "sqlalchemy.engine":
        from . import sqlalchemy_core

        return sqlalchemy_core
    if framework == "sqlalchemy.orm":
        from . import sqlalchemy_orm

        return sqlalchemy_orm
    return django
