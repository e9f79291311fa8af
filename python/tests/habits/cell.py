"""A cell of the table, and the remedies and limits that several cells share."""

from __future__ import annotations

import enum
import re
import textwrap
from dataclasses import dataclass

# Remedies.
KEEP_THE_GUARD = r"`(async )?with |keep the guard"
AWAIT_IT = r"never awaited|async with"
LOCK_INSIDE = r"take the lock (inside|where)"

# Limits.
NOT_ASKED = "the library is not asked"
LATER_WORK = "the library cannot see work that comes later"
SCOPE_ENDS = "looks like a guard that is dropped after its work"
OTHER_KEY = "looks like two locks that are meant to differ"


class Launcher(enum.Enum):
    PYTHON = "default"
    STRICT_PYTHON = "-W error"
    PYTEST = "pytest"
    BASH = "bash"


@dataclass
class Cell:
    name: str
    program: str
    #: A regular expression for the advice that the author must get if the work is not protected.
    #: Without one, the work must run and be protected.
    remedy: str | None = None
    #: Why the cell may be silent, or noisy if it is correct. There are two valid reasons: the
    #: library is not asked, or a plausible program of the opposite kind looks the same to it.
    limit: str | None = None
    #: Code that sets up a framework before the program.
    setup: str = ""
    launcher: Launcher = Launcher.PYTHON
    #: Whether the program must succeed without a message.
    is_correct: bool = False

    def __post_init__(self) -> None:
        self.program = textwrap.dedent(self.program).strip()


def fill(template: str, words: dict[str, str]) -> str:
    """Replaces each of `words` in one pass, so that no replacement is replaced again."""
    return re.sub("|".join(words), lambda word: words[word[0]], template)


def in_coroutine(program: str) -> str:
    return f"async def main():\n{textwrap.indent(program, '    ')}\nasyncio.run(main())"
