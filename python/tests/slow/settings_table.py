"""Runs the tables of `server_settings`, `diagnoses` and `services` in `python/tests` for
`cargo xtask slow settings`, and prints each verdict."""

from __future__ import annotations

import argparse
import re
import resource
import sys
import textwrap
import time
import traceback
from collections import Counter, deque
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Callable, NamedTuple

from diagnoses.play import play
from diagnoses.scenes import SCENES
from server_settings.clients import client_factory
from server_settings.irrelevant import IN_ROWS, forgotten
from server_settings.judge import explain, judge
from server_settings.runner import run
from server_settings.table import cells_of
from services.trial import trials
from support.nodes import Program

# Far more than the cores of a small machine, because a cell mostly waits for leases to end.
MOST_CELLS = 48
FEWEST_CELLS = 16
# Cells that begin together would also restart their servers together.
START_GAP_SECONDS = 0.4
PROBE_SECONDS = 0.01
MAX_SLOWDOWN = 8
# Each server that has run keeps a socket open, to reserve its port.
OPEN_FILES = 8192


class Result(NamedTuple):
    label: str
    is_right: bool
    details: str


class Job(NamedTuple):
    """A cell of any table."""

    name: str
    #: Takes the factory of clients.
    run: Callable[[str], Result]


def run_setting(cell, factory) -> Result:
    outcome = run(cell, factory)
    verdict = judge(cell, outcome)
    return Result(verdict.name, verdict.is_right, explain(cell, outcome))


def run_scene(scene, program, factory) -> Result:
    faults, transcript = play(scene, program, factory)
    return Result("MISDIAGNOSED" if faults else "DIAGNOSED", not faults, "\n".join([*faults, *transcript]))


def run_service(trial, program, factory) -> Result:
    faults, transcript = trial(program, factory)
    return Result("UNTRUE" if faults else "TRUE", not faults, "\n".join([*faults, *transcript]))


def jobs_of(programs) -> list[Job]:
    """Scenes and services do not test the server, so they run only on the last program."""
    last = programs[-1]
    return [
        *(Job(f"service: {name} | {last.name}", partial(run_service, it, last)) for name, it in trials().items()),
        *(Job(cell.name, partial(run_setting, cell)) for program in programs for cell in cells_of(program)),
        *(Job(f"diagnosis: {it.name} | {last.name}", partial(run_scene, it, last)) for it in SCENES),
    ]


def allow_open_files() -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < OPEN_FILES:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(OPEN_FILES, hard), hard))


def has_spare_cpu() -> bool:
    """Whether a short computation gets a fair part of a core. The load average reacts too late."""
    began = time.monotonic()
    until = time.thread_time() + PROBE_SECONDS
    while time.thread_time() < until:
        pass
    return time.monotonic() - began < MAX_SLOWDOWN * PROBE_SECONDS


def play_all(cells, factory, jobs: int):
    """Yields each cell with its finished future. On an overloaded machine all cells would need their
    longest lease, so a cell begins only while there is CPU time for it."""
    waiting = deque(cells)
    running = {}
    with ThreadPoolExecutor(jobs) as pool:
        while waiting or running:
            if waiting and len(running) < jobs and (len(running) < FEWEST_CELLS or has_spare_cpu()):
                cell = waiting.popleft()
                running[pool.submit(cell.run, factory)] = cell
            time.sleep(START_GAP_SECONDS)
            for future in [it for it in running if it.done()]:
                yield running.pop(future), future


def run_cells(cells, jobs: int, explains_all: bool) -> list[str]:
    """Returns the names of the wrong cells."""
    counts: Counter[str] = Counter()
    wrong = []
    with client_factory() as factory:
        for cell, future in play_all(cells, factory, jobs):
            try:
                label, is_right, details = future.result()
            except Exception:
                label, is_right, details = Result("BROKEN", False, traceback.format_exc())
            counts[label] += 1
            print(f"{label:12}  {cell.name}", flush=True)
            if not is_right:
                wrong.append(cell.name)
            if explains_all or not is_right:
                print(textwrap.indent(details, "    "), flush=True)
    print(", ".join(f"{count} {label}" for label, count in sorted(counts.items())))
    return sorted(wrong)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs="+", metavar="SERVER", help="the path of a server program")
    parser.add_argument("--only", default="", metavar="REGEX", help="only the cells whose names match")
    parser.add_argument("--show", action="store_true", help="print what happened in each cell")
    parser.add_argument("--jobs", type=int, default=MOST_CELLS, help="the most cells that run at once")
    options = parser.parse_args()
    allow_open_files()
    programs = [Program.at(binary) for binary in options.binaries]
    settings = {name for program in programs for name in program.settings}
    cells = [cell for cell in jobs_of(programs) if re.search(options.only, cell.name)]
    if not cells:
        parser.error(f"no cell matches {options.only!r}")
    wrong = run_cells(cells, options.jobs, options.show)
    print(f"{len(wrong)} of {len(cells)} cells are wrong")
    for name in wrong:
        print(f"  {name}")
    missing = forgotten(settings)
    if missing:
        print(f"add these settings to rows.py or irrelevant.py: {' '.join(missing)}")
    # A misspelled setting would be left out of its row on every server.
    unknown = sorted(IN_ROWS - settings)
    if unknown:
        print(f"none of these servers knows these settings of rows.py: {' '.join(unknown)}")
    return 1 if wrong or missing or unknown else 0


if __name__ == "__main__":
    sys.exit(main())
