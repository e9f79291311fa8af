"""`python -m redismutex`: runs the command line, which is a separate executable."""

from __future__ import annotations

import os
import shutil
import sys

_MISSING = """\
redismutex: the command line is not installed; the Python package does not include it. In a checkout, run
    cargo install --path crates/redismutex-cli --locked
and make sure that its directory, usually ~/.cargo/bin, is on PATH."""


def main() -> None:
    program = shutil.which("redismutex")
    if program is None:
        # 127 is the shell's exit code for "command not found".
        print(_MISSING, file=sys.stderr)
        sys.exit(127)
    # Replace this process, so that the command line receives the signals and owns the terminal.
    os.execv(program, ["redismutex", *sys.argv[1:]])


if __name__ == "__main__":
    main()
