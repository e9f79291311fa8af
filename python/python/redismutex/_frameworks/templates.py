"""Warns of a constant key that looks like a template for the arguments of its function."""

from __future__ import annotations

import re
from typing import Any

from .._signatures import signature_of
from .._warn import warn_caller

# The name in a field of `str.format` (`{user}`, `{user.id}`, `{0}`, `{}`), of `%`,
# of `string.Template`, or of a URL route.
_FIELD = re.compile(r"\{\s*(\w*)\s*[}.!:\[]|%\((\w+)\)|\$(\w+)|<(?:\w+:)?(\w+)>")


def parameter_names(function: Any) -> list[str]:
    try:
        return list(signature_of(function).parameters)
    except (TypeError, ValueError):
        # Some built-in functions have no signature.
        return []


def warn_if_template(key: object, name: str, parameters: list[str], option: str) -> None:
    """The key is never filled in, because braces are also the hash tags of a cluster. `name` is
    that of the function, and `option` the setting that takes a key function."""
    text = key.decode(errors="replace") if isinstance(key, bytes) else key
    if not isinstance(text, str) or not parameters:
        return
    fields = {"", *parameters, *map(str, range(len(parameters)))}
    if any("".join(groups) in fields for groups in _FIELD.findall(text)):
        warn_caller(
            f"{text!r} is not a template: all calls of {name} share it, whatever their arguments. Pass a "
            f'function as {option}, such as lambda {", ".join(parameters)}: f"..."; it may also return this text'
        )
