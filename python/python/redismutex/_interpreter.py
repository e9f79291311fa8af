"""Objects that exist once per interpreter, however often the package is imported.

`mock.patch.dict(sys.modules)` drops each module that was imported inside it. The program goes on
using that copy of the package, and any later import makes a second copy. Both must agree on the
classes by which they catch errors, and recognize keys and defaults. The extension reads these objects
too, in `python/src/interpreter.rs`, so that it never has to import the package.
"""

from __future__ import annotations

import sys
from typing import Any, TypeVar

from ._core import __version__

T = TypeVar("T")

# `sys` is never dropped, and each interpreter of a process, as under mod_wsgi, has its own.
_kept: dict[str, Any] = vars(sys).setdefault(f"_redismutex_{__version__}", {})


def once_per_interpreter(definition: T) -> T:
    """Replaces a class or function by the first one of its name that this interpreter has seen."""
    first: T = _kept.setdefault(definition.__name__, definition)  # type: ignore[attr-defined]
    return first


@once_per_interpreter
def run_bytecode() -> None:
    """A native wait calls this, so that Python can raise an exception that another thread has set."""
