"""Plays the chosen rows side by side, and prints their verdicts."""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from support.host import ROOT
from support.processes import isolated, run_program
from support.waiting import SHORT_LEASE

from . import __doc__ as description
from .events import ROWS
from .excuses import is_excused
from .judge import Cell
from .settings import WHOLE_ROW_SECONDS

# The lease is also the failover pause, which is short so that it hides nothing.
LEASE_SECONDS = 3


def parse_arguments():
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--only", default="", metavar="REGEX", help="play only the rows that match")
    add("--list", action="store_true", help="print the rows instead")
    add("--patience", type=float, default=10, help="the seconds that a client has to recover (default: 10)")
    add("--jobs", type=int, default=3, help="rows at once, with about 20 processes each")
    add("--json", type=Path, help="write all cells to this file")
    add("--verbose", action="store_true", help="print the errors of excused cells too")
    add("--redis", default="redis-server", help="the server, of version 7 or later and with TLS")
    add("--valkey", default=str(ROOT / "target/servers/valkey-9.1/bin/valkey-server"))
    add("--rust-clients", default=str(ROOT / "target/debug/examples/recovery_clients"))
    return parser.parse_args()


def missing_requirement():
    if sys.platform != "linux":
        return "Linux, for a private hosts file"
    for tool, package in {"unshare": "util-linux", "ip": "iproute2", "openssl": "openssl"}.items():
        if not shutil.which(tool):
            return f"`{tool}`, of the package {package}"
    probe = run_program(isolated(["mount", "--bind", os.devnull, "/etc/hosts"]))
    if probe.returncode != 0:
        return f"root or user namespaces, for a private hosts file ({probe.stderr.strip()})"
    return None


def lease_of(row):
    """With 3 s, `hold` has only 1.7 s to renew. The TLS handshakes of all clients can take a busy
    machine that long, so a row that judges its holders cannot have both."""
    return SHORT_LEASE if row.tls and row.keeps_locks else LEASE_SECONDS


def play(name, arguments):
    with tempfile.TemporaryDirectory(prefix="recovery-") as folder:
        settings = {
            "name": name,
            "folder": folder,
            "server": arguments.valkey if ROWS[name].valkey else arguments.redis,
            "rust_program": arguments.rust_clients,
            "lease": lease_of(ROWS[name]),
            "patience": arguments.patience,
        }
        command = isolated([sys.executable, "-m", f"{__package__}.row", json.dumps(settings)])
        try:
            result = run_program(command, WHOLE_ROW_SECONDS)
        except subprocess.TimeoutExpired:
            return {"row": Cell("HUNG")}
    if result.returncode != 0:
        return {"row": Cell("SETUP", result.stderr)}
    # Such as the message of a panic.
    print(result.stderr, end="", file=sys.stderr)
    cells = {column: Cell(*cell) for column, cell in json.loads(result.stdout).items()}
    for column, cell in cells.items():
        if is_excused(name, column, cell.verdict):
            cells[column] = cell._replace(verdict=cell.verdict.lower())
    return cells


def without_peers(cells):
    return {column: cell for column, cell in cells.items() if not column.startswith("peer")}


def describe(cells, is_verbose):
    columns_by_verdict = {}
    details = []
    for column, cell in cells.items():
        if cell.verdict != "ok":
            columns_by_verdict.setdefault(cell.verdict, []).append(column)
            if is_verbose or cell.verdict.isupper():
                details.append(f"\n      {column}: {cell.detail}")
    if not columns_by_verdict:
        seconds, column = max((cell.seconds or 0, column) for column, cell in without_peers(cells).items())
        return f"ok, the last after {seconds} s ({column})"
    groups = [f"{verdict} {' '.join(columns)}" for verdict, columns in columns_by_verdict.items()]
    return "; ".join(groups) + "".join(details)


def summarize(table, seconds):
    """Prints the totals, and returns the number of failed cells."""
    ours = [cell.verdict for cells in table.values() for cell in without_peers(cells).values()]
    peers = [cells[it].verdict for cells in table.values() for it in ("peer-idle", "peer-busy") if it in cells]
    failed = sum(verdict.isupper() for verdict in ours)
    excused = len(ours) - ours.count("ok") - failed
    print(f"redis-py's lock: {len(peers) - peers.count('ok')} of {len(peers)} cells fail")
    print(f"{len(table)} rows in {seconds:.0f} s: {failed} of {len(ours)} cells fail, and {excused} are excused")
    return failed


def main():
    arguments = parse_arguments()
    names = [name for name in ROWS if re.search(arguments.only, name)]
    if not names:
        sys.exit(f"no row matches `{arguments.only}`: --list prints them")
    if arguments.list:
        print("\n".join(names))
        return
    if missing := missing_requirement():
        sys.exit(f"the table of recovery needs {missing}")

    def play_and_print(name):
        began_at = time.monotonic()
        cells = play(name, arguments)
        print(f"{name:60} {time.monotonic() - began_at:3.0f} s  {describe(cells, arguments.verbose)}", flush=True)
        return cells

    began_at = time.monotonic()
    with ThreadPoolExecutor(arguments.jobs) as pool:
        table = dict(zip(names, pool.map(play_and_print, names)))
    if arguments.json:
        arguments.json.write_text(json.dumps(table, indent=1))
    if summarize(table, time.monotonic() - began_at):
        sys.exit(1)


if __name__ == "__main__":
    main()
