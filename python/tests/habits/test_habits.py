"""A sample of the table of habits, and checks of the table itself. `cargo xtask slow habits` runs it all."""

import pytest

from contract import interfaces
from habits import table
from habits.cell import Cell, Launcher
from habits.judge import Verdict, explain, is_wrong, judge
from habits.runner import Outcome, run
from support.host import unix_only

pytestmark = unix_only

CELLS = {cell.name: cell for cell in table.CELLS}
#: Each interface of the contract, each framework and each launcher, in different habits.
SAMPLE = [
    "sync.try_acquire: if call",
    "aio.acquire: bare call",
    "sync.acquire_lock: temporary mutex, bare call",
    "@with_redismutex: generator",
    "Lock: temporary",
    "Lock with timeout: aio, no await",
    "sync.re-entrant: helper keeps it in a local",
    "aio.semaphore: if not call",
    "sync.read lock: reassigned in a loop",
    "sync.rate: bare call",
    "aio.acquire_all: helper returns it to an if",
    "@single_flight: returns a coroutine",
    "sync.once: if call",
    "sync.lead: generator",
    "@with_redismutex run: function",
    "@single_flight compute: coroutine",
    "shell: run 'a && b'",
    "shell: run --limit without a command",
    "shell: once -c 'a && b'",
    "shell: hold without eval",
    "shell: release in a trap",
    "shell: wait && job",
    "django.cache_lock: bare call",
    "order: above Celery's task",
    "MutexTask: Flask's class first",
    "web: Flask stream with a status",
    "web: FastAPI dependency tests",
    "sqlalchemy: bare call",
    "key: text of an object",
    "correct: kept until exit (default)",
    "correct: ended on one line in asyncio (-W error)",
    "correct: dropped at return (-W error)",
    "correct: tested, then with (pytest)",
]


@pytest.mark.parametrize("name", SAMPLE)
def test_cell_is_not_wrong(name, server):
    cell = CELLS[name]
    outcome = run(cell, server.url)
    assert not is_wrong(cell, judge(cell, outcome)), explain(cell, outcome)


@pytest.mark.parametrize(
    ("contract", "rows"),
    [(interfaces.PYTHON, table.PYTHON), (interfaces.COMMANDS, table.COMMANDS)],
    ids=["Python", "commands"],
)
def test_each_interface_of_the_contract_meets_the_habits(contract, rows):
    assert set(rows) == set(contract), "say in habits/table.py how the interface is written"
    for interface, cells in rows.items():
        assert any(cell.name in SAMPLE for cell in cells), f"add a cell of {interface} to SAMPLE"


def test_names_are_unique():
    assert len(CELLS) == len(table.CELLS)


def test_programs_outside_the_sample_compile_too():
    for cell in table.CELLS:
        if cell.launcher is not Launcher.BASH:
            compile(f"{cell.setup}\n{cell.program}", cell.name, "exec")


def test_limits_do_not_grow_unnoticed():
    """A limit makes a wrong cell pass. Only a new cell may raise these numbers."""
    limited = [cell for cell in table.CELLS if cell.limit]
    assert sum(not cell.is_correct for cell in limited) == 36
    assert sum(cell.is_correct for cell in limited) == 42


def test_work_without_a_lock_is_silent(server):
    cell = Cell("no lock", "work()")
    assert judge(cell, run(cell, server.url)) is Verdict.SILENT


def test_log_line_is_noise_although_pytest_captures_it(server):
    program = "import logging\nlogging.getLogger('redismutex').warning('a line')"
    cell = Cell("logs", program, launcher=Launcher.PYTEST, is_correct=True)
    assert judge(cell, run(cell, server.url)) is Verdict.NOISY


@pytest.mark.parametrize(
    "outcome",
    [
        pytest.param(Outcome(0, ["free"], "something else"), id="another message"),
        pytest.param(Outcome(1, ["free"], "    renew()"), id="remedy only in quoted source"),
        pytest.param(Outcome(0, ["held", "free"], ""), id="partly protected"),
        pytest.param(Outcome(0, ["failed"], "renew"), id="rival failed"),
        pytest.param(Outcome(1, [], "ModuleNotFoundError: celery"), id="framework is missing"),
        pytest.param(Outcome(0, [], ""), id="nothing ran"),
        pytest.param(Outcome(-9, ["held"], ""), id="hang"),
    ],
)
def test_judge_rejects(outcome):
    cell = Cell("habit", "", remedy="renew")
    assert is_wrong(cell, judge(cell, outcome))
