"""Checks a decorator's settings while its server may not be known yet."""

from __future__ import annotations

from collections.abc import Mapping
from typing import cast

from .._settings import check_settings
from ..errors import MutexConfigError
from .common import without_frames


class ConfiguredServer:
    """Stands for a server that a framework's configuration names."""

    def _configured_server(self) -> object:
        """The URL or client in the configuration; `None` if there is none yet."""
        raise NotImplementedError


def _check(conn: object, settings: Mapping[str, object]) -> None:
    """Validates `settings` without resolving `conn`."""
    try:
        check_settings(conn, **settings)
        return
    except MutexConfigError:
        # `isinstance` would resolve a lazy proxy.
        if not issubclass(type(conn), ConfiguredServer):
            raise
    # A URL's `expiry` may allow the `block_time`. Only that justifies loading the configuration
    # while a module is being imported.
    check_settings(cast(ConfiguredServer, conn)._configured_server(), **settings)


def check_early(conn: object, settings: Mapping[str, object]) -> None:
    """Like `_check`, but its errors have no frames that could show the password of a URL."""
    try:
        _check(conn, settings)
    except (MutexConfigError, TypeError) as error:
        del conn
        raise without_frames(error) from error.__cause__
