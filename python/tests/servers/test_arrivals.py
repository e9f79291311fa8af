"""One holder after a restart, whichever client reaches the server first.

The simulation plays such a table on the engine. But the command line and Python's objects decide
how long a client lives, and so what it remembers. This table therefore plays every interface as the
first rival of a holder. Each test is one event on one server, and each cell has its own database.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import select
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from enum import Enum
from pathlib import Path
from typing import Optional

import pytest

from redismutex import RedisMutex
from support.arrival_clients import (
    FAULT,
    FORGOT,
    GRANTED,
    INTERFACES,
    KNEW,
    LONG_WAIT,
    NEW,
    PAUSE,
    RETRIES_DOWN,
    RETRIES_LOADING,
    WAITS_DOWN,
    WAITS_LOADING,
    Cell,
)
from support.host import ROOT, unix_only
from support.processes import end
from support.servers import Server, follows
from support.waiting import LONG_LEASE, PATIENCE, eventually

pytestmark = [unix_only, pytest.mark.timed]

PROGRAM = Path(sys.executable).with_name("redismutex")
# The scripts of the command line's rivals. `$@` is the options and the key.
COMMANDS = {
    "run": f'exec "$0" run "$@" -- echo {GRANTED}',
    "once": f'exec "$0" once --every 1w "$@" -- echo {GRANTED}',
    "once --repeat": f'exec "$0" once --repeat --every 1w "$@" -- echo {GRANTED}',
    "lead": f'exec "$0" lead "$@" -- echo {GRANTED}',
    "hold": f'eval "$("$0" hold "$@")" && echo {GRANTED}',
}
# These wait without a limit, and take no `--wait`.
SERVICES = ("once --repeat", "lead")

DATABASES = 256
SERVER_OPTIONS = ("--databases", str(DATABASES))
SHORT_PAUSE_SECONDS = 3
# The full pause lasts for LONG_LEASE.
FULL_PAUSE_SECONDS = LONG_LEASE - 10
# Outlasts the short pause, and a new client's wait at a server that has just started.
WATCH_SECONDS = 4
POLL_SECONDS = 0.2
ARRIVALS = (KNEW, WAITS_DOWN, RETRIES_DOWN)
# The values of `longest_lease` and `after_restart`.
Failover = tuple[Optional[int], Optional[str]]
DEFAULT_AND_STRICT: list[Failover] = [(None, None), (LONG_LEASE, None)]
ALWAYS_PAUSE: list[Failover] = [(LONG_LEASE, "always_pause")]


class Outcome(Enum):
    UNDECIDED = "no pause and no grant"
    TWO_HOLDERS = "two holders"
    AFTER_SHORT_PAUSE = "two holders after the short pause"
    FULL_PAUSE = "the full pause"
    SHORT_PAUSE = "the short pause"


class Worker:
    """A process of `support.arrival_clients`."""

    def __init__(self, role: str, cells: list[Cell], stack: contextlib.ExitStack) -> None:
        command = [sys.executable, "-m", "support.arrival_clients", role]
        pipe = subprocess.PIPE
        process = subprocess.Popen(command, cwd=ROOT / "python/tests", stdin=pipe, stdout=pipe, bufsize=0)
        self.process = stack.enter_context(process)
        stack.callback(process.kill)
        self.send(json.dumps(cells))

    def send(self, line: str) -> None:
        assert self.process.stdin
        self.process.stdin.write(f"{line}\n".encode())

    def wait_until_done(self) -> None:
        assert self.process.stdout
        assert select.select([self.process.stdout], [], [], PATIENCE)[0]
        assert self.process.stdout.readline() == b"done\n"


def call(method: str, *workers: Worker) -> None:
    for worker in workers:
        worker.send(method)
    for worker in workers:
        worker.wait_until_done()


def end_group(process: subprocess.Popen[bytes]) -> None:
    """TERM goes to the whole group, because a shell does not pass it on to `hold`."""
    if process.poll() is None:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, signal.SIGTERM)
    process.wait(PATIENCE)


class Table:
    """The cells of one event: each interface and arrival, with each of `settings`."""

    def __init__(
        self,
        server: Server,
        arrivals: tuple[str, ...],
        settings: list[Failover],
        logs: Path,
        stack: contextlib.ExitStack,
    ) -> None:
        self._server = server
        self._stack = stack
        self._held_since = 0.0
        # By the server's clock. Every later grant is a rival's.
        self._frozen_at = 0.0
        self._databases: dict[Cell, int] = {}
        for failover, interface, arrival in itertools.product(settings, [*COMMANDS, *INTERFACES], arrivals):
            number = len(self._databases) + 1
            url = f"redis://127.0.0.1:{server.port}/{number}?socket_timeout={PATIENCE}"
            cell = Cell(interface, arrival, url, *failover, f"cell-{number}", str(logs / f"{number}.log"))
            # A command that has failed is gone, and the next one is a new client.
            if not (interface in COMMANDS and (cell.retries or arrival == FORGOT)):
                self._databases[cell] = number
                Path(cell.log).touch()
        self.cells = list(self._databases)
        self._outcomes = dict.fromkeys(self.cells, Outcome.UNDECIDED)
        self.default_cells = [cell for cell in self.cells if cell.longest_lease is None]
        self.strict_cells = [cell for cell in self.cells if cell.longest_lease is not None]
        self.default_holders = Worker("holders", self.default_cells, stack)
        self.strict_holders = Worker("holders", self.strict_cells, stack)
        # `patch_redis_py` has one `longest_lease` for its whole process.
        self._rivals = [
            Worker("rivals", [cell for cell in cells if cell.interface in INTERFACES], stack)
            for cells in (self.default_cells, self.strict_cells)
            if cells
        ]
        call("meet_server", *self._rivals)

    def hold_locks(self) -> None:
        """Returns when the holders are frozen, and the commands that know the server are waiting."""
        self._held_since = time.monotonic()
        call("acquire", self.default_holders, self.strict_holders)
        for holders in (self.default_holders, self.strict_holders):
            holders.process.send_signal(signal.SIGSTOP)
            os.waitpid(holders.process.pid, os.WUNTRACED)
        with self._server.client() as conn:
            seconds, microseconds = conn.time()
        self._frozen_at = seconds + microseconds / 1e6
        for cell in self._start_commands(KNEW):
            eventually(lambda cell=cell: "held by" in cell.read_log())
        call("collect_garbage", *self._rivals)

    def thaw_default_holders(self) -> None:
        self.default_holders.process.send_signal(signal.SIGCONT)

    def meet_outage(self) -> None:
        self._meet_fault("meet_outage", WAITS_DOWN)

    def meet_load(self) -> None:
        self._meet_fault("meet_load", WAITS_LOADING)

    def _meet_fault(self, method: str, arrival: str) -> None:
        """Returns when each of these rivals has reported the fault."""
        commands = self._start_commands(arrival)
        call(method, *self._rivals)
        for cell in commands:
            eventually(lambda cell=cell: FAULT.search(cell.read_log()))
        call("collect_garbage", *self._rivals)

    def compete(self) -> None:
        """Starts the rivals that do not wait yet."""
        self._start_commands(NEW)
        call("compete", *self._rivals)

    def expect_refusals(self) -> None:
        """With `always_pause`, each rival hears of a pause, although none has been recorded."""
        self._start_commands(NEW)
        call("meet_young_server", *self._rivals)
        for cell in self.cells:
            eventually(lambda cell=cell: PAUSE.search(cell.read_log()) or GRANTED in cell.read_log())
        self._judge()
        assert [
            describe(cell) for cell, outcome in self._outcomes.items() if outcome is not Outcome.UNDECIDED
        ] == []

    def _start_commands(self, arrival: str) -> list[Cell]:
        cells = [cell for cell in self.cells if cell.interface in COMMANDS and cell.arrival == arrival]
        for cell in cells:
            wait = [] if cell.interface in SERVICES else ["--wait", str(LONG_WAIT)]
            options = ["--url", cell.url_with_settings, "--expiry", str(LONG_LEASE), *wait]
            command = ["sh", "-c", COMMANDS[cell.interface], str(PROGRAM), *options, cell.key]
            with Path(cell.log).open("a") as log:
                process = subprocess.Popen(
                    command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
                )
            self._stack.callback(end_group, process)
        return cells

    def expect(self, of_defaults: Outcome, *, excuses_late_holders: bool = False) -> None:
        """With `longest_lease` in all clients, every restart makes the full pause.

        Without it, P15 covers older data only if the holder "reaches the server during the short
        pause". A busy machine can prevent that, which `excuses_late_holders` allows for.
        """
        # Give up while the holders' leases still run, because a later grant would be right.
        self._watch(self._held_since + PATIENCE, lambda: self._is_decided(of_defaults))
        self._watch(time.monotonic() + WATCH_SECONDS)
        assert time.monotonic() - self._held_since < LONG_LEASE, "the frozen holders' leases have ended"
        wrong = []
        for cell, outcome in self._outcomes.items():
            expected = of_defaults if cell.longest_lease is None else Outcome.FULL_PAUSE
            if outcome is Outcome.AFTER_SHORT_PAUSE and excuses_late_holders and cell.longest_lease is None:
                print(f"excused: {describe(cell)}")
            elif outcome is not expected:
                wrong.append(f"{describe(cell)}: {outcome.value}; {cell.read_log().splitlines()[-2:]}")
        if wrong:
            pytest.fail("\n".join([f"{len(wrong)} of {len(self.cells)} cells:", *wrong]), pytrace=False)

    def _is_decided(self, of_defaults: Outcome) -> bool:
        """A short pause is not the last word where a holder is going to make it whole."""
        pending = {Outcome.UNDECIDED, Outcome.SHORT_PAUSE} - {of_defaults}
        return pending.isdisjoint(self._outcomes.values())

    def _watch(self, until: float, is_done: Callable[[], bool] = lambda: False) -> None:
        self._judge()
        while not is_done() and time.monotonic() < until:
            time.sleep(POLL_SECONDS)
            self._judge()

    def _judge(self) -> None:
        """Notes what each rival has come to. No holder has released its lock yet."""
        with self._server.client() as conn, conn.pipeline(transaction=False) as pipeline:
            for cell, number in self._databases.items():
                pipeline.execute_command("SELECT", number)
                pipeline.mget("redismutex:{0}:era", f"redismutex:{{{cell.key}}}:grant")
            records = pipeline.execute()[1::2]
        for cell, (era, grant) in zip(self.cells, records):
            self._outcomes[cell] = outcome_of(era, grant, self._frozen_at, self._outcomes[cell])


def describe(cell: Cell) -> str:
    return f"{cell.interface} {cell.arrival}, with {'longest_lease' if cell.longest_lease else 'the defaults'}"


def outcome_of(era: Optional[bytes], grant: Optional[bytes], frozen_at: float, before: Outcome) -> Outcome:
    """Judges a cell by its era record and its grant record, whose fence is the time of the grant."""
    granted_at = int(grant.split()[0]) / 1e6 if grant else 0.0
    is_taken = granted_at > frozen_at
    if era is None:
        return Outcome.TWO_HOLDERS if is_taken else Outcome.UNDECIDED
    over, since = (int(field) / 1e6 for field in era.split()[1:3])
    if not is_taken:
        return Outcome.FULL_PAUSE if over - since >= FULL_PAUSE_SECONDS else Outcome.SHORT_PAUSE
    if before in (Outcome.FULL_PAUSE, Outcome.TWO_HOLDERS) or granted_at < since + SHORT_PAUSE_SECONDS:
        return Outcome.TWO_HOLDERS
    return Outcome.AFTER_SHORT_PAUSE


@pytest.fixture
def start_server(own_server: Callable[..., Server]) -> Callable[..., Server]:
    def start(*options: str) -> Server:
        server = own_server(*SERVER_OPTIONS, *options, patient=True)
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


@pytest.mark.parametrize(
    "persistence", [("--save", "3600 1000000"), ("--appendonly", "yes")], ids=["snapshot", "append-only file"]
)
def test_clean_restart_costs_the_short_pause(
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
    table.expect(of_defaults=Outcome.SHORT_PAUSE)

    table.thaw_default_holders()
    call("release", table.default_holders)
    for cell in table.default_cells:
        eventually(lambda cell=cell: GRANTED in cell.read_log())


def test_empty_restart_makes_the_whole_pause(
    start_server: Callable[..., Server], make_table: Callable[..., Table]
) -> None:
    server = start_server()
    table = make_table(server)
    table.hold_locks()
    server.kill()
    table.meet_outage()
    server.start()
    wait_until_loaded(server)
    table.compete()
    table.expect(of_defaults=Outcome.FULL_PAUSE)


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


def test_crash_to_an_older_snapshot_makes_the_whole_pause(
    start_server: Callable[..., Server], make_table: Callable[..., Table]
) -> None:
    server = start_server()
    table = make_table(server)
    command(server, "SAVE")
    table.hold_locks()
    server.kill()
    table.meet_outage()
    # Without `longest_lease`, P15 needs a holder that runs.
    table.thaw_default_holders()
    server.start()
    wait_until_loaded(server)
    table.compete()
    table.expect(of_defaults=Outcome.FULL_PAUSE, excuses_late_holders=True)


def test_slow_load_of_an_older_snapshot_makes_the_whole_pause(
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
    table.thaw_default_holders()
    server.start()
    loads_until = time.monotonic() + WATCH_SECONDS
    table.meet_load()
    time.sleep(max(0, loads_until - time.monotonic()))
    command(server, "CONFIG", "SET", "key-load-delay", 0)
    wait_until_loaded(server)
    table.compete()
    table.expect(of_defaults=Outcome.FULL_PAUSE, excuses_late_holders=True)


def test_promotion_of_a_replica_that_has_just_started_makes_the_whole_pause(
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
    table.expect(of_defaults=Outcome.FULL_PAUSE)
