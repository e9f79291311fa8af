"""Reads the signature of a function without evaluating its annotations."""

from __future__ import annotations

import inspect
import sys
from typing import Any, Callable


def signature_of(function: Callable[..., Any]) -> inspect.Signature:
    """Since Python 3.14, `inspect.signature` evaluates annotations. That raises for the class that
    is being defined and for a type under `TYPE_CHECKING`, and it triggers lazy imports."""
    options: dict[str, Any] = {}
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        options["annotation_format"] = Format.STRING
    return inspect.signature(function, **options)  # noqa: TID251
