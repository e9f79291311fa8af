"""The table of `servers/test_arrivals.py`: it leads all cells through an event, and judges them."""

from __future__ import annotations

import contextlib
import itertools
import os
import signal
import time
from collections.abc import Callable
from enum import Enum
from pathlib import Path
from typing import NamedTuple, Optional

import pytest

from support.arrival_clients import (
    FAULT,
    FORGOT,
    GRANTED,
    INTERFACES,
    KNEW,
    NEW,
    PAUSE,
    WAITS_DOWN,
    WAITS_LOADING,
    Cell,
)
from support.arrival_processes import COMMANDS, Worker, call, start_command
from support.servers import REMOTE_HOST, Server
from support.waiting import LONG_LEASE, PATIENCE, eventually

# The full pause lasts for LONG_LEASE.
FULL_PAUSE_SECONDS = LONG_LEASE - 10
# Outlasts the shortest wait at a server that has just started.
WATCH_SECONDS = 4
POLL_SECONDS = 0.2


class Failover(NamedTuple):
    """The settings that the holder and the rival of a cell share."""

    longest_lease: Optional[int] = None
    after_restart: Optional[str] = None


class Outcome(Enum):
    UNDECIDED = "no client has come"
    TWO_HOLDERS = "two holders"
    WAITS = "a wait without a record"
    FULL_PAUSE = "the full pause"
    SHORTER_PAUSE = "a pause that ends before the lease"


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
            url = f"redis://{REMOTE_HOST}:{server.port}/{number}?socket_timeout={PATIENCE}"
            cell = Cell(interface, arrival, url, *failover, f"cell-{number}", str(logs / f"{number}.log"))
            # A command that has failed is gone, and the next one is a new client.
            if not (interface in COMMANDS and (cell.retries or arrival == FORGOT)):
                self._databases[cell] = number
                Path(cell.log).touch()
        self.cells = list(self._databases)
        self._outcomes = dict.fromkeys(self.cells, Outcome.UNDECIDED)
        self.default_cells = [cell for cell in self.cells if cell.longest_lease is None]
        self.strict_cells = [cell for cell in self.cells if cell.longest_lease is not None]
        self._default_holders = Worker("holders", self.default_cells, stack)
        self._strict_holders = Worker("holders", self.strict_cells, stack)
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
        call("acquire", self._default_holders, self._strict_holders)
        for holders in (self._default_holders, self._strict_holders):
            holders.process.send_signal(signal.SIGSTOP)
            os.waitpid(holders.process.pid, os.WUNTRACED)
        with self._server.client() as conn:
            seconds, microseconds = conn.time()
        self._frozen_at = seconds + microseconds / 1e6
        for cell in self._start_commands(KNEW):
            eventually(lambda cell=cell: "held by" in cell.read_log())
        call("collect_garbage", *self._rivals)

    def thaw_default_holders(self) -> None:
        self._default_holders.process.send_signal(signal.SIGCONT)

    def release_default_locks(self) -> None:
        call("release", self._default_holders)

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
        unrecorded = (Outcome.UNDECIDED, Outcome.WAITS)
        assert [describe(cell) for cell, outcome in self._outcomes.items() if outcome not in unrecorded] == []

    def _start_commands(self, arrival: str) -> list[Cell]:
        cells = [cell for cell in self.cells if cell.interface in COMMANDS and cell.arrival == arrival]
        for cell in cells:
            start_command(cell, self._stack)
        return cells

    def expect(self, *, all_know: bool = False) -> None:
        """A rival that knows of the event records the full pause. Any other may only wait."""
        # Give up while the holders' leases still run, because a later grant would be right.
        self._watch(self._held_since + PATIENCE, lambda: not self._wrong_cells(all_know))
        self._watch(time.monotonic() + WATCH_SECONDS)
        assert time.monotonic() - self._held_since < LONG_LEASE, "the frozen holders' leases have ended"
        wrong = [
            f"{describe(cell)}: {self._outcomes[cell].value}; {cell.read_log().splitlines()[-2:]}"
            for cell in self._wrong_cells(all_know)
        ]
        if wrong:
            pytest.fail("\n".join([f"{len(wrong)} of {len(self.cells)} cells:", *wrong]), pytrace=False)

    def _wrong_cells(self, all_know: bool) -> list[Cell]:
        def is_right(cell: Cell, outcome: Outcome) -> bool:
            may_only_wait = not all_know and cell.arrival != KNEW
            return outcome is Outcome.FULL_PAUSE or (outcome is Outcome.WAITS and may_only_wait)

        return [cell for cell, outcome in self._outcomes.items() if not is_right(cell, outcome)]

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
        with self._server.admin() as admin:
            # The judge's own connections are at the server's other address.
            used = {int(one["db"]) for one in admin.client_list() if one.get("laddr", "").startswith(REMOTE_HOST)}
        for cell, (era, grant) in zip(self.cells, records):
            if self._outcomes[cell] is not Outcome.TWO_HOLDERS:
                self._outcomes[cell] = outcome_of(era, grant, self._frozen_at, self._databases[cell] in used)


def describe(cell: Cell) -> str:
    return f"{cell.interface} {cell.arrival}, with {'longest_lease' if cell.longest_lease else 'the defaults'}"


def outcome_of(era: Optional[bytes], grant: Optional[bytes], frozen_at: float, has_client: bool) -> Outcome:
    """Judges a cell by its era record and its grant record, whose fence is the time of the grant."""
    if grant and int(grant.split()[0]) / 1e6 > frozen_at:
        return Outcome.TWO_HOLDERS
    if era is None:
        return Outcome.WAITS if has_client else Outcome.UNDECIDED
    over, since = (int(field) / 1e6 for field in era.split()[1:3])
    return Outcome.FULL_PAUSE if over - since >= FULL_PAUSE_SECONDS else Outcome.SHORTER_PAUSE
