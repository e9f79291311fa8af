"""The library of a `Lock`'s client, redis-py or valkey-py, whose exceptions the `Lock` raises."""

from __future__ import annotations

from importlib import import_module
from typing import Any

from .._redis_py import proxies
from ..errors import MutexConfigError, MutexUnavailableError, _add_timeout_error, _refused


def library_of(client: Any) -> str:
    classes = type(proxies.unwrap(client)).__mro__
    return "valkey" if any(one.__module__.startswith("valkey.") for one in classes) else "redis"


def errors_of(client: Any) -> Any:
    return import_module(f"{library_of(client)}.exceptions")


def translate(error: BaseException) -> None:
    """Makes `error`, which the caller is about to raise again, an error of the client's library too."""
    if isinstance(error, MutexConfigError):
        refused = _refused(str(error), error.key, error._code)
        raise refused.with_traceback(error.__traceback__) from error.__cause__
    if isinstance(error, MutexUnavailableError):
        _add_timeout_error(error)
