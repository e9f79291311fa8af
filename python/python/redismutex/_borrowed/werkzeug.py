"""The method by which Werkzeug's `LocalProxy` gives its object. Celery's `Proxy` has copied it."""

from __future__ import annotations

from typing import Any

from .base import Borrowed, Library


def _proxy_of(library: Library) -> Borrowed:
    return Borrowed(
        library,
        ["_get_current_object"],
        cannot="tell which client a proxy stands for in each application or request",
        remedy="pass the client itself",
    )


LOCAL_PROXY = _proxy_of(Library("Werkzeug", "werkzeug"))
CELERY_PROXY = _proxy_of(Library("celery", "celery"))


def is_context_proxy(thing: object) -> bool:
    # Looked up on the type, because the proxy forwards every attribute lookup.
    return hasattr(type(thing), "_get_current_object")


def current_object(proxy: Any) -> Any:
    return proxy._get_current_object()
