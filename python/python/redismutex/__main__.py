"""`python -m redismutex`: runs the command line, a native program that the wheel installs."""

from __future__ import annotations

import importlib.metadata
import os
import shutil
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

_PROGRAM = "redismutex"
_ON_WINDOWS = "the command line does not run on Windows; use it in WSL, or use the Python API."
_MISSING = (
    "the command line is missing from this installation; "
    "run `pip install --force-reinstall --no-deps` with the checkout, wheel or exact version that you installed."
)


def _candidates() -> Iterator[str]:
    """The places of the program. The PATH comes last, because it may have another version."""
    # `pip install --target` puts scripts here, and records a wrong path for them.
    yield str(Path(__file__).parent.parent / "bin" / _PROGRAM)
    for distribution in importlib.metadata.distributions(name="redismutex"):
        yield from (str(file.locate()) for file in distribution.files or () if file.name == _PROGRAM)
    yield _PROGRAM


def main() -> None:
    if sys.platform == "win32":
        reason = _ON_WINDOWS
    else:
        reason = _MISSING
        if program := next(filter(None, map(shutil.which, _candidates())), None):
            # Python ignores these signals, and the program and its children would inherit that.
            for number in (signal.SIGPIPE, signal.SIGXFSZ):
                signal.signal(number, signal.SIG_DFL)
            # Replace this process, so that the command line receives signals and owns the terminal.
            os.execv(program, [_PROGRAM, *sys.argv[1:]])
    print(f"redismutex: {reason}", file=sys.stderr)
    # 127 is the shell's exit code for "command not found".
    sys.exit(127)


if __name__ == "__main__":
    main()
