"""Reads and checks the URLs that a constructor is given, without connecting."""

from __future__ import annotations

import sys
from typing import Callable, cast

from .. import _core, _log
from .._types import NativeSettings, ServerConfig
from .cache import remember


def plain_urls(conn: object) -> list[str]:
    """The URLs in `conn`. It avoids `isinstance`, which would resolve a lazy proxy."""
    servers = conn if type(conn) is list or type(conn) is tuple else [conn]
    return [cast(str, server) for server in servers if issubclass(type(server), str)]


def log_if_invalid(conn: object) -> None:
    """Checks only the URLs in `conn`, for a decorator or a task, which makes its mutex later."""
    for url in plain_urls(conn):
        try:
            _core.url_address(url)
        except ValueError as error:
            _log_error(str(error))


def log_if_unusable(server: ServerConfig, settings: Callable[[], NativeSettings]) -> None:
    """Checks all that making the native connection will. That reads the files for TLS, and a program
    may make a `Lock` for each call, so it is done once."""
    urls = [server["url"], *server["others"]]
    # A hash, so that no password is kept.
    key = hash((*urls, *server["failover"].values()))
    if key in _log.state.checked_urls:
        return
    remember(_log.state.checked_urls, key, True)
    if sys.platform == "darwin" and any(map(_may_use_tls, urls)):
        # The whole check reads Apple's keychain, which is not safe around a fork.
        log_if_invalid(urls)
    elif error := _core.server_error(server, settings()["expiry"]):
        _log_error(error)


def _may_use_tls(url: str) -> bool:
    return any(word in url.lower() for word in ("rediss", "valkeys", "sentinel_ssl"))


def _log_error(error: str) -> None:
    """A constructor must not raise this, because programs build mutexes that they never use."""
    _log.once(_log.logger, f"no lock can be acquired while this error lasts: {error}")
