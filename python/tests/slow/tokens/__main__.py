"""Runs the table of tokens for `cargo xtask slow tokens`, in a network namespace with only loopback."""

from __future__ import annotations

import argparse
import itertools
import logging
import os
import re
import shutil
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from slow.tokens.clients import AZURE_CLUSTER, CLIENTS, PRIVATE_AUTHORITY, STALE_CLIENT
from slow.tokens.clouds import CLOUDS
from slow.tokens.scene import Row, play
from slow.tokens.service import EXPIRIES
from support.processes import isolated

# The rows mostly rest, but each starts an interpreter, so they begin one after another.
ROWS_AT_ONCE = 24
STAGGER_SECONDS = 1.5


def rows():
    for expiry, client in itertools.product(EXPIRIES, [*CLIENTS, STALE_CLIENT]):
        # A password file cannot carry a changing user.
        if (expiry, client) != ("user deleted", "--password-file"):
            yield Row(expiry, "one server", client)
    for expiry, client in itertools.product(EXPIRIES, ["blocking", "asyncio", "--password-command"]):
        yield Row(expiry, "cluster", client)
    for recipe, client in itertools.product(CLOUDS, ["blocking", "asyncio", "gevent"]):
        yield Row(CLOUDS[recipe].expiry, "one server", client, recipe)
    for client in ["blocking", "asyncio", "--password-command"]:
        yield Row(CLOUDS["Azure"].expiry, AZURE_CLUSTER, client)
    yield Row(CLOUDS[PRIVATE_AUTHORITY].expiry, "one server", "--password-command", PRIVATE_AUTHORITY)


def enter_namespace():
    """Starts this program again, isolated, because the SDKs ask metadata addresses by default."""
    if sys.platform != "linux" or not all(map(shutil.which, ["unshare", "ip", "openssl"])):
        sys.exit("the table of tokens needs Linux, `unshare`, `ip` and `openssl`")
    if os.getpid() != 1:
        command = isolated([sys.executable, "-m", __package__, *sys.argv[1:]])
        os.execvp(command[0], command)
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        sys.exit("the table of tokens runs only in a network namespace with nothing but loopback")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", metavar="REGEX", help="only the rows whose names match")
    parser.add_argument("--sdks", required=True, type=Path, help="the directory in which the SDKs are installed")
    arguments = parser.parse_args()
    chosen = [row for row in rows() if re.search(arguments.only, str(row))]
    if not chosen:
        parser.error(f"no row matches {arguments.only!r}")
    enter_namespace()
    # The rivals would log the first pause of every server.
    logging.disable(logging.WARNING)
    began = time.monotonic()

    def play_in_turn(position, row):
        time.sleep(max(0, began + position * STAGGER_SECONDS - time.monotonic()))
        return play(row, arguments.sdks.resolve())

    failures = 0
    with ThreadPoolExecutor(ROWS_AT_ONCE) as pool:
        for row, fault in zip(chosen, pool.map(play_in_turn, itertools.count(), chosen)):
            failures += fault is not None
            print(f"{row!s:56}  {'ok' if fault is None else f'FAILS: {fault}'}", flush=True)
    print(f"{len(chosen) - failures} passed, {failures} failed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
