"""The library of a `Lock`'s client, redis-py or valkey-py, whose exceptions the `Lock` raises."""

from __future__ import annotations

from importlib import import_module
from types import SimpleNamespace
from typing import Any

from .._redis_py import proxies
from ..errors import MutexConfigError, MutexUnavailableError, _add_timeout_error, _refused


def library_of(client: Any) -> str:
    classes = type(proxies.unwrap(client)).__mro__
    return "valkey" if any(one.__module__.startswith("valkey.") for one in classes) else "redis"


def errors_of(client: Any) -> Any:
    """The exceptions of the client's own copy of its library, which `sys.modules` may have dropped."""
    name = f"{library_of(client)}.exceptions"
    module = import_module(name)
    for kind in type(proxies.unwrap(client)).__mro__:
        own: Any = getattr(vars(kind).get("pipeline"), "__globals__", {}).get("ResponseError")
        if getattr(own, "__module__", None) == name and own is not module.ResponseError:
            found = [own.__base__]
            for one in found:
                found.extend(child for child in one.__subclasses__() if child.__module__ == name)
            return SimpleNamespace(**{one.__name__: one for one in found})
    return module


def translate(error: BaseException) -> None:
    """Makes `error`, which the caller is about to raise again, an error of the client's library too."""
    if isinstance(error, MutexConfigError):
        refused = _refused(str(error), error.key, error._code)
        raise refused.with_traceback(error.__traceback__) from error.__cause__
    if isinstance(error, MutexUnavailableError):
        _add_timeout_error(error)
