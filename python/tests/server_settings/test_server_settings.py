"""A sample of the table of settings, and checks of the table itself. `cargo xtask slow settings` runs it all."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from server_settings.clients import Answer, client_factory
from server_settings.columns import DEPLOYMENTS
from server_settings.irrelevant import IN_ROWS, IRRELEVANT, forgotten
from server_settings.judge import Verdict, explain, judge
from server_settings.outcome import Attempt, Outcome, Restart
from server_settings.rows import ROWS
from server_settings.runner import run
from server_settings.table import Cell, cells_of
from support.host import ROOT, unix_only
from support.nodes import Program
from support.servers import server_binary

pytestmark = unix_only

ROWS_BY_NAME = {row.name: row for row in ROWS}
DEPLOYMENTS_BY_NAME = {deployment.name: deployment for deployment in DEPLOYMENTS}
#: Each topology, and each way in which a client can lose the pause.
SAMPLE = {
    ("acl -time", "server"): Verdict.SAFE,
    ("renamed EVAL", "replicated"): Verdict.SAFE,
    ("acl -@sortedset", "replicated"): Verdict.SAFE,
    ("acl without the era record", "sentinel"): Verdict.SAFE,
    ("reads when down", "cluster"): Verdict.SAFE,
    ("defaults", "one-shard"): Verdict.SAFE,
    ("renamed PEXPIRE", "quorum"): Verdict.SAFE,
    # This one also shows that the table notices two holders.
    ("acl -@dangerous", "server"): Verdict.WARNED,
    ("renamed INFO", "replicated"): Verdict.LIMIT,
}


def cell_of(row, deployment, program=None):
    return Cell(ROWS_BY_NAME[row], DEPLOYMENTS_BY_NAME[deployment], program)


@pytest.fixture(scope="module")
def program():
    program = Program.at(server_binary())
    if program.version < (7, 0):
        pytest.skip("the table needs the ACLs and the Sentinel of Redis 7")
    return program


def has_only_missed_outage(cell, outcome):
    """A longer lease does not help then, because the server decides how long its cluster is down."""
    return judge(cell, outcome) is Verdict.INCONCLUSIVE and any(it.missed_outage for it in outcome.restarts)


# With a longer lease after a stall, a cell can take several minutes.
@pytest.mark.timeout(900)
@pytest.mark.timed
def test_sample_has_its_verdicts(program):
    """One test, so that the cells wait side by side."""
    cells = [cell_of(*names, program) for names in SAMPLE]
    assert all(cell in cells_of(program) for cell in cells)
    with client_factory() as factory, ThreadPoolExecutor(len(cells)) as pool:
        outcomes = list(pool.map(lambda cell: run(cell, factory), cells))
    wrong = [
        (cell, outcome)
        for cell, outcome, verdict in zip(cells, outcomes, SAMPLE.values())
        if judge(cell, outcome) is not verdict
    ]
    if wrong and all(has_only_missed_outage(*it) for it in wrong):
        pytest.skip("on this busy machine, a client was too slow to ask while the cluster was down")
    assert not wrong, "\n\n".join(f"{cell.name}: {explain(cell, outcome)}" for cell, outcome in wrong)


def test_each_setting_of_the_server_is_in_a_row_or_irrelevant(program):
    assert "maxmemory" in program.settings
    assert forgotten(program.settings) == [], "add these to rows.py or irrelevant.py"
    assert forgotten({"maxmemory", "loglevel", "new-setting"}) == ["new-setting"]
    assert not IN_ROWS & IRRELEVANT


def test_names_are_unique():
    assert len(ROWS_BY_NAME) == len(ROWS)
    assert len(DEPLOYMENTS_BY_NAME) == len(DEPLOYMENTS)


def test_each_production_url_is_a_deployment():
    pages = ("production", "topologies")
    text = "".join((ROOT / f"docs/operations/{page}.md").read_text(encoding="utf-8") for page in pages)
    urls = set(re.findall(r"(redis[+\w]*)://\S+\?expiry=\d+&longest_lease=\d+&([\w=&]+)", text))
    assert urls
    assert urls <= {(it.topology.scheme, it.protection) for it in DEPLOYMENTS}


def restart_with(*attempts, **more):
    """The holder's lease ends 5 s after the crash. Each attempt is `(began, was_ready, answer)`."""
    return Restart("rival", 5, [Attempt(began, began + 0.1, *rest) for began, *rest in attempts], **more)


PAUSED = (4.5, True, Answer.PAUSED)
GRANTED_EARLY = (4.8, True, Answer.GRANTED)
GRANTED_LATE = (6, True, Answer.GRANTED)
LOG = ["a lock can have two holders"]
NO_WAIT = "MutexConfigError: acknowledged_by needs WAIT: unknown command 'WAIT'"
FINDINGS = ["server: without INFO, a lock can have two holders"]


@pytest.mark.parametrize(
    ("restart", "verdict"),
    [
        pytest.param(restart_with(PAUSED, GRANTED_LATE), Verdict.SAFE, id="paused to the end"),
        pytest.param(restart_with(PAUSED, GRANTED_EARLY), Verdict.TWO_HOLDERS, id="short pause"),
        pytest.param(restart_with(GRANTED_LATE), Verdict.INCONCLUSIVE, id="slow restart"),
        pytest.param(restart_with((1, True, Answer.PAUSED), GRANTED_LATE), Verdict.INCONCLUSIVE, id="stall"),
        pytest.param(restart_with((4.5, False, Answer.PAUSED), GRANTED_LATE), Verdict.INCONCLUSIVE, id="unready"),
        pytest.param(restart_with((4.5, True, Answer.UNAVAILABLE), GRANTED_LATE), Verdict.INCONCLUSIVE, id="down"),
        pytest.param(restart_with(PAUSED, GRANTED_LATE, missed_outage=True), Verdict.INCONCLUSIVE, id="late"),
        pytest.param(restart_with(PAUSED, (6, True, Answer.PAUSED)), Verdict.NO_LOCK, id="endless pause"),
        pytest.param(restart_with((1, True, Answer.ERROR)), Verdict.NO_LOCK, id="error while young"),
        pytest.param(restart_with(PAUSED, GRANTED_LATE, log=LOG), Verdict.FALSE_ALARM, id="needless warning"),
    ],
)
def test_judge_calls_a_cell_safe_only_if_a_pause_refused_the_rival(restart, verdict):
    assert judge(cell_of("defaults", "server"), Outcome(5, restarts=[restart])) is verdict


@pytest.mark.parametrize(
    ("row", "log", "findings", "verdict"),
    [
        ("renamed INFO", LOG, FINDINGS, Verdict.WARNED),
        ("renamed INFO", [], FINDINGS, Verdict.SILENT),
        ("renamed INFO", LOG, [], Verdict.SILENT),
        ("renamed INFO", LOG, ["replication: a failover can give two holders"], Verdict.SILENT),
        ("renamed EVAL", LOG, FINDINGS, Verdict.TWO_HOLDERS),
    ],
)
def test_judge_allows_two_holders_only_without_info_and_with_both_warnings(row, log, findings, verdict):
    outcome = Outcome(5, restarts=[restart_with(GRANTED_EARLY, log=log)], findings=findings)
    assert judge(cell_of(row, "server"), outcome) is verdict


@pytest.mark.parametrize(
    ("deployment", "error", "verdict"),
    [
        ("replicated", f"{NO_WAIT}; hint: remove acknowledged_by", Verdict.LIMIT),
        ("replicated", NO_WAIT, Verdict.NO_LOCK),
        ("replicated", "MutexConfigError: something else", Verdict.NO_LOCK),
        ("replicated", "", Verdict.STALE_LIMIT),
        ("server", f"{NO_WAIT}; hint: remove acknowledged_by", Verdict.NO_LOCK),
    ],
)
def test_judge_excuses_only_the_error_of_a_limit(deployment, error, verdict):
    assert judge(cell_of("renamed WAIT", deployment), Outcome(5, own_error=error)) is verdict
