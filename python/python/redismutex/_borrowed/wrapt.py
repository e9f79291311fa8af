"""The private name of wrapt, whose proxies tracers put around functions."""

from __future__ import annotations

import sys
from typing import Any

from .base import Borrowed, Library
from .samples import made_with

FUNCTION_WRAPPER = Borrowed(
    Library("wrapt", "wrapt"),
    ["_self_wrapper"],
    cannot="tell a tracer from a patch that changes a client",
    remedy="pass the server's URL",
    has=made_with(len, len),
)


def wrapper_of(function: Any) -> Any:
    """The function that a proxy of wrapt calls in place of the one that it poses as. For anything
    else, `function` itself."""
    wrapper = getattr(function, "_self_wrapper", function)
    poses_as_another = type(function) is not function.__class__
    if wrapper is function and poses_as_another:
        kind = getattr(sys.modules.get("wrapt"), "FunctionWrapper", None)
        if kind is not None:
            FUNCTION_WRAPPER.is_usable(kind)
    return wrapper
