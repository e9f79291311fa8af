"""The library of a `Lock`'s client, redis-py or valkey-py, whose exceptions the `Lock` raises."""

from __future__ import annotations

from importlib import import_module
from typing import Any, NoReturn

from .._redis_py import proxies
from ..errors import MutexConfigError, _refused


def library_of(client: Any) -> str:
    classes = type(proxies.unwrap(client)).__mro__
    return "valkey" if any(one.__module__.startswith("valkey.") for one in classes) else "redis"


def errors_of(client: Any) -> Any:
    return import_module(f"{library_of(client)}.exceptions")


def raise_translated(error: MutexConfigError) -> NoReturn:
    """Raises `error` as an error of the client's library too."""
    refused = _refused(str(error), error.key, error._code)
    raise refused.with_traceback(error.__traceback__) from error.__cause__
