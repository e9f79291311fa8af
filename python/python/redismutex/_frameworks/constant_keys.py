"""Checks a key that is the same for all calls of a function, although their arguments differ."""

from __future__ import annotations

import re
from collections.abc import Sequence
from inspect import Parameter
from typing import Any

from .._signatures import signature_of
from .._warn import warn_caller
from ..errors import MutexConfigError

# The name in a field of `str.format` (`{user}`, `{user.id}`, `{0}`, `{}`), of `%`,
# of `string.Template`, or of a URL route.
_FIELD = re.compile(r"\{\s*(\w*)\s*[}.!:\[]|%\((\w+)\)|\$(\w+)|<(?:\w+:)?(\w+)>")


def parameters_of(function: Any) -> list[Parameter]:
    try:
        return list(signature_of(function).parameters.values())
    except (TypeError, ValueError):
        # Some built-in functions have no signature.
        return []


def check_template(
    key: object, name: str, parameters: Sequence[Parameter], option: str, *, skips_calls: bool
) -> None:
    """A key is never filled in, because braces are also the hash tags of a cluster. That is an
    error where one call can stand in for another. Elsewhere the lock only excludes too much.

    `name` is that of the function, and `option` the setting that takes a key function."""
    text = key.decode(errors="replace") if isinstance(key, bytes) else key
    if not isinstance(text, str) or not parameters:
        return
    fields = {"", *(one.name for one in parameters), *map(str, range(len(parameters)))}
    if not any("".join(groups) in fields for groups in _FIELD.findall(text)):
        return
    message = (
        f"{text!r} is not a template: all calls of {name} share it, whatever their arguments. Pass a "
        f'function as {option}, such as lambda {_names(parameters)}: f"..."; it may also return this text'
    )
    if skips_calls:
        raise MutexConfigError(message)
    warn_caller(message)


def refuse_for_flight(key: object, name: str, parameters: Sequence[Parameter]) -> None:
    """A result can depend on any argument, also on `self` or on an optional one."""
    if any(one.name != "cls" for one in parameters):
        raise _constant_key_error(key, name, parameters, "a call would get the result of other arguments")


def refuse_for_once(key: object, name: str, parameters: Sequence[Parameter]) -> None:
    """A bound task, a management command and a job with an optional switch are each one job."""
    if any(_is_required(one) and one.name not in ("self", "cls") for one in parameters):
        raise _constant_key_error(key, name, parameters, "the first call would skip those with other arguments")


def _is_required(parameter: Parameter) -> bool:
    is_variadic = parameter.kind in (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
    return not is_variadic and parameter.default is Parameter.empty


def _constant_key_error(key: object, name: str, parameters: Sequence[Parameter], harm: str) -> MutexConfigError:
    return MutexConfigError(
        f"all calls of {name} share the key {key!r}, so {harm}. Pass a function as key, such as "
        f'lambda {_names(parameters)}: f"..."; if the arguments do not matter, pass lambda *args, **kwargs: {key!r}'
    )


def _names(parameters: Sequence[Parameter]) -> str:
    bare = (one.replace(default=Parameter.empty, annotation=Parameter.empty) for one in parameters)
    return ", ".join(map(str, bare))
