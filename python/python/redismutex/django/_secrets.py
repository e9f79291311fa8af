"""Keeps the password of a `LOCK_SERVER` out of Django's error page and error mail, which show the
`repr` of each setting."""

from __future__ import annotations

from typing import Any

from django.conf import settings

from .._settings.server import SecretStr


def mask_lock_servers() -> None:
    """Masks the setting `CACHES`, unless that would load the settings."""
    if settings.configured:
        for entry in settings.CACHES.values():
            masked_lock_server(entry)


def masked_lock_server(entry: Any) -> Any:
    """The `LOCK_SERVER` of an entry of `CACHES`, in which it is masked from now on. A URL stays a
    `str` with the same text."""
    server = entry.get("LOCK_SERVER")
    masked = _masked(server)
    if masked is not server and isinstance(entry, dict):
        entry["LOCK_SERVER"] = masked
    return masked


def _masked(server: Any) -> Any:
    if type(server) is str:
        return SecretStr(server)
    # A quorum has several URLs.
    if type(server) in (list, tuple) and str in map(type, server):
        return type(server)(map(_masked, server))
    return server
