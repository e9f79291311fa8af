"""Reads the signature of a function without evaluating its annotations."""

from __future__ import annotations
import __future__

import inspect
import sys
from functools import partial
from types import FunctionType, MethodType
from typing import Any, Callable


def signature_of(function: Callable[..., Any]) -> inspect.Signature:
    """Since Python 3.14, `inspect.signature` evaluates annotations, even for `Format.STRING`. That
    loads lazy imports, and raises for the class that is being defined or a type under
    `TYPE_CHECKING`. So there the signature has only annotations that are postponed as text, like
    those of this package."""
    options: dict[str, Any] = {}
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        function = _unannotated(function)
        # An unusual callable may still lead to annotations. `Format.STRING` would raise for an
        # f-string inside `Annotated`.
        options["annotation_format"] = Format.FORWARDREF
    return inspect.signature(function, **options)  # noqa: TID251


def _unannotated(function: Any) -> Any:
    """A stand-in with the parameters of `function`, or `function` itself if it needs none."""
    function = inspect.unwrap(function, stop=lambda one: hasattr(one, "__signature__") or inspect.ismethod(one))
    if inspect.ismethod(function):
        return MethodType(_unannotated(function.__func__), function.__self__)
    if getattr(function, "__signature__", None) is not None:
        return function
    if isinstance(function, partial):
        return partial(_unannotated(function.func), *function.args, **function.keywords)
    if type(function) is FunctionType:
        return _unannotated_function(function)
    owner, name = (function, "__init__") if isinstance(function, type) else (type(function), "__call__")
    method = inspect.getattr_static(owner, name, None)
    if type(method) is FunctionType and (stand_in := _unannotated(method)) is not method:
        return MethodType(stand_in, function)
    return function


def _unannotated_function(function: FunctionType) -> FunctionType:
    is_text = function.__code__.co_flags & __future__.annotations.compiler_flag
    if is_text or getattr(function, "__annotate__", None) is None:
        return function
    copy = FunctionType(function.__code__, {}, None, function.__defaults__, function.__closure__)
    copy.__kwdefaults__ = function.__kwdefaults__
    return copy
