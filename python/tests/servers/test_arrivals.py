"""One holder after a restart, whichever client reaches the server first.

The simulation plays such a table on the engine. But the command line and Python's objects decide
how long a client lives, and so what it remembers. This table therefore plays every interface as the
first rival of a holder. Each test is one event on one server, and each cell has its own database.

A cell is one holder and one rival. The steps of a test apply to all cells:

1. `hold_locks`: each holder takes its lock and is frozen, so that it cannot restore the lock.
2. `meet_outage`, `meet_load`: some rivals find the server down, or loading.
3. `compete`: the server is back, and the other rivals ask for the lock too.
4. `expect`: no rival has got the lock, and those that knew the server have recorded the full pause.

The server's address is not local, where a new client would rely on the holders' return within 3 s.
"""

from __future__ import annotations

import contextlib
import shutil
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from redismutex import RedisMutex
from support.arrival_clients import (
    FORGOT,
    KNEW,
    NEW,
    RETRIES_DOWN,
    RETRIES_LOADING,
    WAITS_DOWN,
    WAITS_LOADING,
)
from support.arrival_table import WATCH_SECONDS, Failover, Table
from support.host import linux_only
from support.processes import end
from support.servers import REMOTE_OPTIONS, Server, follows
from support.waiting import LONG_LEASE, eventually

pytestmark = [linux_only, pytest.mark.timed]

DATABASES = 256
SERVER_OPTIONS = ("--databases", str(DATABASES), *REMOTE_OPTIONS)
ARRIVALS = (KNEW, WAITS_DOWN, RETRIES_DOWN)
DEFAULT_AND_STRICT = [Failover(), Failover(longest_lease=LONG_LEASE)]
ALWAYS_PAUSE = [Failover(longest_lease=LONG_LEASE, after_restart="always_pause")]


@pytest.fixture
def start_server(own_server: Callable[..., Server]) -> Callable[..., Server]:
    def start(*options: str) -> Server:
        server = own_server(*SERVER_OPTIONS, *options)
        with server.client() as conn:
            conn.set("data", 1)
        return server

    return start


@pytest.fixture
def make_table(start_server: object, tmp_path: Path) -> Iterator[Callable[..., Table]]:
    """Depends on `start_server`, so that the clients end before their server."""
    with contextlib.ExitStack() as stack:
        yield lambda server, arrivals=ARRIVALS, settings=DEFAULT_AND_STRICT: Table(
            server, arrivals, settings, tmp_path, stack
        )


def command(server: Server, *words: object) -> object:
    with server.client() as conn:
        return conn.execute_command(*words)


def wait_until_loaded(server: Server) -> None:
    with server.client() as conn:
        eventually(lambda: not conn.info("persistence")["loading"])


@pytest.mark.slow
@pytest.mark.parametrize(
    "persistence", [("--save", "3600 1000000"), ("--appendonly", "yes")], ids=["snapshot", "append-only file"]
)
def test_clean_restart_pauses_and_keeps_the_holders(
    start_server: Callable[..., Server], make_table: Callable[..., Table], persistence: tuple[str, str]
) -> None:
    server = start_server(*persistence)
    table = make_table(server)
    table.hold_locks()
    end(server.process)
    table.meet_outage()
    server.start()
    wait_until_loaded(server)
    table.compete()
    table.expect()

    table.thaw_default_holders()
    table.release_default_locks()


def test_empty_restart_gives_no_second_holder(
    start_server: Callable[..., Server], make_table: Callable[..., Table]
) -> None:
    server = start_server()
    table = make_table(server, (*ARRIVALS, NEW, FORGOT))
    table.hold_locks()
    server.kill()
    table.meet_outage()
    server.start()
    wait_until_loaded(server)
    table.compete()
    table.expect()


@pytest.mark.slow
def test_always_pause_stops_those_who_cannot_know_of_an_empty_restart(
    start_server: Callable[..., Server], make_table: Callable[..., Table]
) -> None:
    server = start_server()
    table = make_table(server, (NEW, FORGOT), ALWAYS_PAUSE)
    readers = {cell.key: RedisMutex(cell.url_with_settings) for cell in table.cells}
    table.hold_locks()
    assert all(reader.locked(key) for key, reader in readers.items())
    server.kill()
    server.start()
    # Clients that knew the server come first, but ask for no lock, and so begin no pause.
    assert not any(reader.locked(key) for key, reader in readers.items())
    table.expect_refusals()


@pytest.mark.slow
def test_crash_to_an_older_snapshot_gives_no_second_holder(
    start_server: Callable[..., Server], make_table: Callable[..., Table]
) -> None:
    server = start_server()
    table = make_table(server)
    command(server, "SAVE")
    table.hold_locks()
    server.kill()
    table.meet_outage()
    server.start()
    wait_until_loaded(server)
    table.compete()
    table.expect()


@pytest.mark.slow
def test_slow_load_of_an_older_snapshot_gives_no_second_holder(
    start_server: Callable[..., Server], make_table: Callable[..., Table]
) -> None:
    # The server answers between two keys, and takes longer than PATIENCE for all of them.
    slow_load = ("--key-load-delay", "20000", "--loading-process-events-interval-bytes", "1024")
    server = start_server(*slow_load, "--rdbcompression", "no")
    table = make_table(server, (*ARRIVALS, WAITS_LOADING, RETRIES_LOADING))
    with server.client() as conn:
        conn.mset({f"data-{number}": b"x" * 1024 for number in range(5000)})
    command(server, "SAVE")
    table.hold_locks()
    server.kill()
    table.meet_outage()
    server.start()
    loads_until = time.monotonic() + WATCH_SECONDS
    table.meet_load()
    time.sleep(max(0, loads_until - time.monotonic()))
    command(server, "CONFIG", "SET", "key-load-delay", 0)
    wait_until_loaded(server)
    table.compete()
    table.expect()


@pytest.mark.slow
def test_promotion_of_a_replica_that_has_just_started_gives_no_second_holder(
    start_server: Callable[..., Server], make_table: Callable[..., Table]
) -> None:
    server, replica = start_server("--repl-diskless-sync-delay", "0"), start_server()
    table = make_table(server, (KNEW, NEW))
    command(replica, "REPLICAOF", "127.0.0.1", server.port)
    with replica.client() as conn:
        eventually(lambda: follows(conn))
    command(replica, "SAVE")
    replica.kill()
    table.hold_locks()
    server.kill()
    # The replica starts from its dump at the primary's address, and finds no primary.
    shutil.copy(Path(replica.dir, "dump.rdb"), server.dir)
    server.options = (*SERVER_OPTIONS, "--replicaof", f"127.0.0.1 {replica.port}")
    server.start()
    wait_until_loaded(server)
    command(server, "REPLICAOF", "NO", "ONE")
    table.compete()
    table.expect(all_know=True)
