"""Reads the signature of a function whose annotations may have undefined names."""

from __future__ import annotations

import inspect
import sys
from typing import Any, Callable


def signature_of(function: Callable[..., Any]) -> inspect.Signature:
    """Since Python 3.14, `inspect.signature` evaluates annotations. That raises for the class that
    is being defined and for a type under `TYPE_CHECKING`."""
    options: dict[str, Any] = {}
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        # `Format.STRING` would raise for an f-string inside `Annotated`.
        options["annotation_format"] = Format.FORWARDREF
    return inspect.signature(function, **options)  # noqa: TID251
