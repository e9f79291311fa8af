"""`python -m redismutex`: the command line, which is a program of its own."""

from __future__ import annotations

import os
import shutil
import sys

_MISSING = """\
redismutex: the command line is not installed; the Python package does not bring it. In a checkout, run
    cargo install --path crates/redismutex-cli --locked
and make sure that its directory, usually ~/.cargo/bin, is on PATH."""


def main() -> None:
    program = shutil.which("redismutex")
    if program is None:
        # As a shell says that there is no such command.
        print(_MISSING, file=sys.stderr)
        sys.exit(127)
    # In the place of this process: signals and the terminal are its own.
    os.execv(program, ["redismutex", *sys.argv[1:]])


if __name__ == "__main__":
    main()
