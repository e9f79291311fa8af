"""Writes the scoreboard in docs/internals/benchmarks.md: what lock libraries do when things go wrong.

Run `cargo xtask scoreboard`, or with this package installed `python python/bench/scoreboard [CASE...]`,
which prints those cases and writes nothing.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import textwrap
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple, Optional

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
sys.path[:0] = [str(HERE), str(ROOT / "python/tests")]

import cases  # noqa: E402
import trouble  # noqa: E402

import redismutex  # noqa: E402

PEERS = ROOT / "target/peers"
PAGE = ROOT / "docs/internals/benchmarks.md"
BEGINS = "<!-- written by cargo xtask scoreboard -->\n"
ENDS = "<!-- end of what cargo xtask scoreboard writes -->\n"
RSLOCK = Path(os.environ.get("HOLD_RSLOCK", ROOT / "target/debug/examples/hold_rslock"))
#: How many libraries are tested in parallel; most cases only wait for leases to end.
AT_ONCE = 4
#: The page shortens each observation to this many characters, because some error messages print


class Library(NamedTuple):
    name: str
    version: str
    #: The package name for holder.py and pip; `None` for a Rust library.
    package: Optional[str]

    @property
    def title(self) -> str:
        return f"{self.name} {self.version}"

    @property
    def is_ours(self) -> bool:
        return self.package in ("redismutex", "redismutex.Lock")

    def testbed(self) -> cases.Testbed:
        if self.package is None:
            return cases.Testbed([str(RSLOCK), "rslock"], dict(os.environ))
        environment = dict(os.environ)
        if not self.is_ours:
            environment["PYTHONPATH"] = str(self.place())
        return cases.Testbed([sys.executable, str(HERE / "holder.py"), self.package], environment)

    def place(self) -> Path:
        """Installs the library in its own directory, because each needs another redis-py."""
        wanted = f"{self.package}".split("==")[0] + f"=={self.version}"
        place = PEERS / wanted
        if not place.exists():
            pip = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
            # stderr is hidden because pip warns of conflicts with unrelated installed packages.
            subprocess.run([*pip, "--target", str(place), wanted], check=True, stderr=subprocess.DEVNULL)
        return place


def rslock_version() -> str:
    lock = (ROOT / "Cargo.lock").read_text()
    found = re.search(r'name = "rslock"\nversion = "(.*)"', lock)
    return found[1] if found else "?"


LIBRARIES = [
    Library("our `RedisMutex`", redismutex.__version__, "redismutex"),
    Library("our `Lock`", redismutex.__version__, "redismutex.Lock"),
    Library("redis-py `Lock`", "8.2.1", "redis"),
    Library("python-redis-lock", "4.0.1", "python-redis-lock"),
    Library("pottery", "3.0.1", "pottery"),
    Library("redismutex", "1.0.0", "redismutex==1.0.0"),
    Library("rslock", rslock_version(), None),
]

CASES = [*cases.CASES, *trouble.CASES]

Result = tuple[Optional[bool], str]


def judge(case: cases.Callable[[cases.Testbed], cases.Outcome], library: Library) -> Result:
    testbed = library.testbed()
    try:
        return case(testbed)
    except cases.MissingFeature:
        return None, ""
    finally:
        testbed.end()


def scoreboard(server: str, results: dict[str, list[Result]]) -> str:
    lines = [
        *wrapped(
            "How lock libraries behave under faults. Each case uses a library as documented, on a real server. "
            f"`cargo xtask scoreboard` writes this section; these results are from {server}."
        ),
        "",
        "A minus marks a missing feature.",
        "",
        "| | " + " | ".join(library.title for library in LIBRARIES) + " |",
        "|---" * (len(LIBRARIES) + 1) + "|",
    ]
    signs = {True: "yes", False: "**no**", None: "-"}
    for title, row in results.items():
        lines.append(f"| {title} | " + " | ".join(signs[good] for good, _ in row) + " |")
    lines += ["", "### Where we say no", ""]
    for case, (title, row) in zip(CASES, results.items()):
        if any(library.is_ours and good is False for library, (good, _) in zip(LIBRARIES, row)):
            lines += wrapped(f"- **{title}.** {trouble.REASONS[case.__name__]}", "  ")
    lines.append("")
    lines += wrapped(
        "The command also writes what it saw in each case to `target/scoreboard.txt`. "
        "See [the faults](../../python/bench/scoreboard/cases.py), "
        "[the ordinary trouble](../../python/bench/scoreboard/trouble.py) and "
        "[how each library is called](../../python/bench/scoreboard/holder.py)."
    )
    return "\n".join(lines) + "\n"


def publish(text: str) -> None:
    """Replaces the scoreboard, and keeps the rest of the page."""
    before, rest = PAGE.read_text(encoding="utf-8").split(BEGINS)
    _, after = rest.split(ENDS)
    PAGE.write_text(before + BEGINS + text + ENDS + after, encoding="utf-8")


def observations(results: dict[str, list[Result]]) -> str:
    return "".join(
        f"{title}: {library.title}: {what}\n"
        for title, row in results.items()
        for library, (good, what) in zip(LIBRARIES, row)
        if good is not None
    )


def wrapped(text: str, indent: str = "") -> list[str]:
    return textwrap.wrap(text, 100, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)


def server_name() -> str:
    server = cases.Server(patient=False)
    try:
        about = server.client(decode_responses=True).info("server")
        return (
            f"Valkey {about['valkey_version']}" if "valkey_version" in about else f"Redis {about['redis_version']}"
        )
    finally:
        server.end()


def main() -> None:
    wanted = sys.argv[1:]
    results: dict[str, list[Result]] = {}
    for library in LIBRARIES:
        if library.package and not library.is_ours:
            library.place()
    for case in CASES:
        if wanted and case.__name__ not in wanted:
            continue
        title = (case.__doc__ or "").strip()
        print(title, flush=True)
        with ThreadPoolExecutor(AT_ONCE) as pool:
            row = list(pool.map(lambda library, case=case: judge(case, library), LIBRARIES))
        for library, (good, what) in zip(LIBRARIES, row):
            print(f"  {library.title}: {good} ({what})", flush=True)
        results[title] = row
    if not wanted:
        publish(scoreboard(server_name(), results))
        (ROOT / "target/scoreboard.txt").write_text(observations(results))


if __name__ == "__main__":
    main()
