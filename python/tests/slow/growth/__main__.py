"""Runs the check of growth for `cargo xtask slow growth`, and prints each row."""

from __future__ import annotations

import argparse
import itertools
import re
import sys
from concurrent.futures import ThreadPoolExecutor

from slow.growth import calls, loads
from slow.growth.row import FAILING_SCENES, SCENES, SETTING_SCENES
from support.processes import run_program

# More than the cores of a small machine, because the rows mostly rest.
ROWS_AT_ONCE = 6


def applies(call, scene):
    if scene in (*SETTING_SCENES, "denied with a long lease"):
        # The other calls find their connection, and repeat their releases, as `acquire` does.
        return call in (calls.acquire, calls.lock)
    # A leader waits for ever instead of failing.
    return call is not calls.lead or scene not in FAILING_SCENES


def rows():
    """The module and the arguments of each row."""
    interfaces = itertools.product(["blocking", "asyncio"], ["native", "client"])
    for (api, transport), call, scene in itertools.product(interfaces, calls.CALLS, SCENES):
        if applies(call, scene):
            yield "row", api, transport, call.__name__, scene
    for name in loads.LOADS:
        yield "loads", name


def name_of(row):
    return " | ".join(row[1:])


def play(row):
    module, *arguments = row
    return run_program([sys.executable, "-m", f"slow.growth.{module}", *arguments], timeout=600)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", metavar="REGEX", help="only the rows whose names match")
    pattern = parser.parse_args().only
    chosen = [row for row in rows() if re.search(pattern, name_of(row))]
    if not chosen:
        parser.error(f"no row matches {pattern!r}")
    failures = 0
    with ThreadPoolExecutor(ROWS_AT_ONCE) as pool:
        for row, outcome in zip(chosen, pool.map(play, chosen)):
            verdict = "flat" if outcome.returncode == 0 else f"FAILS: {outcome.stderr.strip()}"
            failures += outcome.returncode != 0
            print(f"{name_of(row):56}  {verdict}", flush=True)
    print(f"{len(chosen) - failures} passed, {failures} failed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
