"""The private name of flask-redis."""

from __future__ import annotations

from typing import Any

from .base import Borrowed, Library
from .samples import made_with

EXTENSION = Borrowed(
    Library("flask-redis", "flask_redis"),
    ["_redis_client"],
    cannot="find the client of a FlaskRedis, and connect to its server natively",
    remedy="pass the server's URL",
    has=made_with(),
)


def client_of(extension: Any, kind: type) -> Any:
    """The client of a `FlaskRedis`, which is the class `kind`. Failing that, `extension` itself."""
    if not EXTENSION.is_usable(kind):
        return extension
    if extension._redis_client is None:
        raise RuntimeError("this FlaskRedis has no server yet: call its init_app(app) first")
    return extension._redis_client
