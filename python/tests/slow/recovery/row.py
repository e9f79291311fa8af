"""The program that plays one row, in namespaces of its own. It prints the cells as JSON."""

import json
import logging
import os
import sys
import time
import uuid
from contextlib import suppress
from pathlib import Path

import redismutex
from support.waiting import PATIENCE

from . import judge
from .clients import WAITERS, Clients, Waiter
from .events import ROWS
from .network import Network, Stranger
from .settings import TAGS, WHOLE_ROW_SECONDS, key_of, new_mutex
from .sites import Quorum

# The tools that list locks have to show these, so that old figures do not count. `top` draws only
# the letters that change, so the second shares no letter with a key that it may replace.
EARLY_MARKER = "early"
HEALED_MARKER = "MENDED"
# These may sleep for as long as the outage has lasted, up to a limit.
BACKING_OFF = ("repeat", "rust-repeat", "tokio-repeat", "cli-repeat", "cli-lead")
LONGEST_BACKOFF_SECONDS = 30
PEER_PATIENCE_SECONDS = 10


def await_new_client(site, marker):
    """Returns a new mutex that has locked on every shard at its first try, and has left `marker`."""
    deadline = time.monotonic() + PATIENCE
    while True:
        mutex = new_mutex(site.urls(), site.lease)
        try:
            for tag in TAGS:
                mutex.acquire(f"{tag}{uuid.uuid4()}", block_time=0).release()
            leave_lock(mutex, f"{marker}:{TAGS[0]}{uuid.uuid4().hex[:8]}")
            return mutex
        except redismutex.MutexError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.1)


def leave_lock(mutex, key):
    guard = mutex.acquire(key, expiry=WHOLE_ROW_SECONDS, block_time=PATIENCE)
    token = guard.value
    guard.leak()
    return token


def start_clients(site, rust_program):
    """Returns the clients once each works or waits, and the tokens that block the waiters."""
    mutex = await_new_client(site, EARLY_MARKER)
    tokens = {key: leave_lock(mutex, key) for key in map(key_of, WAITERS)}
    clients = Clients(site, rust_program)
    for key in (EARLY_MARKER, *map(key_of, clients.columns)):
        assert set(key).isdisjoint(HEALED_MARKER), f"over {key}, top may draw only a part of {HEALED_MARKER}"

    def has_started(column):
        column.look(mutex, EARLY_MARKER)
        if isinstance(column, Waiter):
            # Its first message says that it waits.
            return bool(column.reports)
        return column.name in WAITERS or column.all("worked")

    for column in clients.columns.values():
        assert judge.within(PATIENCE, lambda it=column: has_started(it)), (column.name, column.reports[-3:])
    return clients, tokens


def await_recovery(clients, mutex, began_at, healed_at, patience):
    def is_awaited(column):
        column.look(mutex, HEALED_MARKER)
        if column.all("worked", healed_at) or column.all("ended"):
            return False
        allowed = PEER_PATIENCE_SECONDS if column.name.startswith("peer") else patience
        if column.name in BACKING_OFF:
            allowed += min(healed_at - began_at, LONGEST_BACKOFF_SECONDS)
        return time.monotonic() < healed_at + allowed

    awaited = list(clients.columns.values())
    while awaited := list(filter(is_awaited, awaited)):
        time.sleep(0.3)
    # A program may have exited since it worked.
    for column in clients.columns.values():
        column.look(mutex, HEALED_MARKER)


def play(name, folder, server, rust_program, lease, patience):
    row = ROWS[name]
    site = row.topology(Network(Path(folder), server, row.tls), lease)
    site.build()
    if row.before:
        row.before(site)
    clients, tokens = start_clients(site, rust_program)
    earlier_levels = judge.measure_levels(site, clients)

    began_at = time.monotonic()
    cells = {}
    for check in row.play(site) or ():
        cells |= check(clients)

    mutex = await_new_client(site, HEALED_MARKER)
    for key, token in tokens.items():
        # The event may have taken the lock away.
        with suppress(redismutex.MutexError):
            mutex.release_by_token(key, token)
    # Only what works after this counts, and not a late report of earlier work.
    time.sleep(2)
    healed_at = time.monotonic()
    clients.wake_idle()
    await_recovery(clients, mutex, began_at, healed_at, patience)

    cells |= {column.name: judge.recovery(column, healed_at) for column in clients.columns.values()}
    if cells["waiter"].verdict == "ok" and not isinstance(site, Quorum):
        cells["woken"] = judge.hand_off(site, clients.columns["waiter"], mutex, 0.8 * patience)
    if cells["tries"].verdict == "ok":
        cells["record"] = judge.grant_record(site, 0.6 * patience)
    cells["level"] = judge.level(site, clients, earlier_levels, 0.3 * patience)
    if row.keeps_locks:
        cells["kept"] = judge.kept_locks(clients, began_at)
    if strangers := [node for node in site.network.nodes if isinstance(node, Stranger)]:
        cells["foreign"] = judge.foreign_locks(strangers, clients)
    # Otherwise they would complain of their closed pipes.
    clients.kill()
    return cells


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    print(json.dumps(play(**json.loads(sys.argv[1]))), flush=True)
    # The kernel now kills the servers, so there is nothing to release.
    os._exit(0)
