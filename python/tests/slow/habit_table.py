"""Runs the whole table of `python/tests/habits` for `cargo xtask slow habits`, and prints each verdict."""

from __future__ import annotations

import argparse
import re
import sys
import textwrap
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from habits.cell import Cell
from habits.judge import explain, is_excused, is_wrong, judge, messages
from habits.runner import run
from habits.table import CELLS
from support.servers import Server

# More than the cores of a small machine, because many cells wait for their rival.
CELLS_AT_ONCE = 6


def run_cells(cells: list[Cell], url: str, explains_all: bool) -> list[Cell]:
    """Returns the wrong cells."""
    counts: Counter[str] = Counter()
    wrong = []
    with ThreadPoolExecutor(CELLS_AT_ONCE) as pool:
        for cell, outcome in zip(cells, pool.map(lambda cell: run(cell, url), cells)):
            verdict = judge(cell, outcome)
            if is_excused(cell, verdict):
                label = f"{verdict.name} [limit]"
                note = cell.limit
            else:
                label = verdict.name
                note = messages(outcome).rpartition("\n")[2]
            counts[label] += 1
            print(f"{label:14}  {cell.name:58}  {note:.130}".rstrip(), flush=True)
            if is_wrong(cell, verdict):
                wrong.append(cell)
            if explains_all or cell in wrong:
                print(textwrap.indent(explain(cell, outcome), "    "), flush=True)
    print(", ".join(f"{count} {label}" for label, count in sorted(counts.items())))
    return wrong


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", metavar="REGEX", help="only the cells whose names match")
    parser.add_argument("--show", action="store_true", help="print each program and its output")
    options = parser.parse_args()
    cells = [cell for cell in CELLS if re.search(options.only, cell.name)]
    if not cells:
        parser.error(f"no cell matches {options.only!r}")
    server = Server()
    try:
        wrong = run_cells(cells, server.url, options.show)
    finally:
        server.end()
    print(f"{len(wrong)} of {len(cells)} cells are wrong")
    for cell in wrong:
        print(f"  {cell.name}")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
