"""Makes `import redismutex` load the same modules under `PYTHON_LAZY_IMPORTS=all` as without it.

Our modules register what the extension looks up, such as the classes of errors, and their hooks for
forks and for the exit. That cannot wait for the first use of one of their names.
"""

from __future__ import annotations

import sys


def resolve(package: str) -> None:
    if getattr(sys, "get_lazy_imports", lambda: "normal")() != "all":
        return
    resolved: set[str] = set()
    while pending := {name for name in list(sys.modules) if name.partition(".")[0] == package} - resolved:
        for name in sorted(pending):
            module = sys.modules[name]
            for attribute in list(vars(module)):
                # Reading a lazy name imports its module.
                getattr(module, attribute)
        resolved |= pending
