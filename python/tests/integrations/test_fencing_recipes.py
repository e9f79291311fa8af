"""The recipes of the fencing page, from its own text, with holders that SIGSTOP freezes."""

import json
import os
import re
import select
import signal
import subprocess
import sys
from typing import NamedTuple

import pytest

from support.documents import example
from support.host import ROOT
from support.processes import read_program
from support.waiting import LONG_LEASE, PATIENCE, eventually

pytestmark = pytest.mark.usefixtures("no_dropped_guard")

PAGE = "concepts/transactions.md"


class Recipe(NamedTuple):
    heading: str
    lock: str
    #: A pattern for the text that protects the data.
    protection: str
    #: The error of a holder that wakes between its read and its write.
    refusal: str


ADVISORY_LOCK = r".*pg_advisory_xact_lock.*"
RECIPES = {
    "django": Recipe("Django", ":1:account:7", ADVISORY_LOCK, "LockLost"),
    "joined": Recipe("Django", ":1:account:7", ADVISORY_LOCK, "LockLost"),
    "sqlalchemy": Recipe("SQLAlchemy", "account:7", ADVISORY_LOCK, "LockLost"),
    "leader": Recipe("A leader", "leader-import", r".*execute\(RECORD_FENCE.*\n.*", "RuntimeError"),
    "redis": Recipe("Redis keys", "counter-lock", r".*error_reply.*", "ResponseError"),
}


class Worker:
    def __init__(self, config):
        command = [sys.executable, "-c", read_program("fenced_worker"), json.dumps(config)]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)

    def begin(self, amount, point="never", action="freeze"):
        self.process.stdin.write(f"{amount} {point} {action}\n".encode())

    def has_frozen(self):
        """True once for each freeze."""
        pid, status = os.waitpid(self.process.pid, os.WUNTRACED | os.WNOHANG)
        assert not pid or os.WIFSTOPPED(status), "the worker has exited"
        return bool(pid)

    def has_finished(self):
        return bool(select.select([self.process.stdout], [], [], 0)[0])

    def outcome(self):
        """Lets the worker finish, whether it is frozen now or freezes on the way."""

        def wake():
            self.process.send_signal(signal.SIGCONT)
            return self.has_finished()

        eventually(wake)
        return self.process.stdout.readline().decode().strip()

    def kill(self):
        with self.process:
            self.process.kill()


class Site:
    """One recipe with its servers and workers."""

    def __init__(self, caller, database, own_server):
        self.caller = caller
        self.recipe = RECIPES[caller]
        self.text = example(PAGE, self.recipe.heading)
        # The Redis recipe has no commit: its write is its last step.
        self.last_point = "read" if caller == "redis" else "commit"
        self.database = database
        self.locks = own_server()
        self.store = own_server()
        self.workers = []
        (fence_table,) = re.findall("CREATE TABLE .*", (ROOT / "docs" / PAGE).read_text())
        database.execute(
            f"""{fence_table}
            CREATE TABLE account AS SELECT 7 AS id, 0 AS balance;
            CREATE VIEW progress AS SELECT balance AS position FROM account"""
        )

    def edit(self, pattern, replacement):
        self.text, count = re.subn(pattern, replacement, self.text)
        assert count == 1

    def start_worker(self, routing=None):
        """With `routing`, the account is not in the worker's default database."""
        # Without a failover pause, only the recipe protects the data after a restart.
        locks = self.locks.url_with(expiry=LONG_LEASE, after_failover="grant_at_once")
        text = self.text.replace("'5s'", f"'{PATIENCE}s'")
        text = text.replace("redis://localhost:6379/1", locks)
        text = text.replace("redis://localhost:6379/0", self.store.url)
        config = {
            "caller": self.caller,
            "routing": routing,
            "text": text,
            "locks": locks,
            "store": self.store.url,
            "database": self.database.url,
            "django": self.database.django,
        }
        self.workers.append(Worker(config))
        return self.workers[-1]

    def total(self):
        if self.caller == "redis":
            return int(self.store.client().get("counter") or 0)
        return self.database.execute("SELECT balance FROM account")[0][0]

    def has_blocked_transaction(self):
        """`postgres` is the default database of a worker with `routing`."""
        return self.database.execute(
            "SELECT 1 FROM pg_stat_activity "
            "WHERE datname IN (current_database(), 'postgres') AND wait_event_type = 'Lock'"
        )

    def end_lease(self):
        assert self.locks.client().pexpire(self.recipe.lock, 1)

    def restart_lock_server(self):
        self.locks.signal("SIGTERM")
        self.locks.process.wait(PATIENCE)
        self.locks.start()

    def overlap(self, holder, successor, point, successor_point="read", fault=end_lease):
        """The holder adds 1, but freezes at `point` and loses its lock. It wakes when the successor,
        which adds 10, can get no further. Returns the holder's outcome and the growth of the total."""
        before = self.total()
        holder.begin(1, point)
        eventually(holder.has_frozen)
        fault(self)
        successor.begin(10, successor_point)
        eventually(lambda: successor.has_frozen() or successor.has_finished() or self.has_blocked_transaction())
        outcome = holder.outcome()
        assert successor.outcome() == "added"
        return outcome, self.total() - before

    def safe_result(self, point):
        """A transaction that has reached its commit goes first. An earlier freeze ends in an error."""
        return ("added", 11) if point == "commit" else (self.recipe.refusal, 10)


@pytest.fixture(params=RECIPES)
def site(request, database, own_server):
    site = Site(request.param, database, own_server)
    yield site
    for worker in site.workers:
        worker.kill()


@pytest.mark.slow
def test_frozen_holder_loses_an_update_without_the_recipe(site):
    site.edit(site.recipe.protection, "")
    assert site.overlap(site.start_worker(), site.start_worker(), site.last_point) == ("added", 10)


@pytest.mark.parametrize("site", ["redis"], indirect=True)
def test_frozen_holder_loses_an_update_if_only_writes_are_fenced(site):
    site.edit(r'fenced\(store, guard, "GET", ', "store.get(")
    assert site.overlap(site.start_worker(), site.start_worker(), "read") == ("added", 10)


def test_recipe_loses_no_update(site):
    """The faults share their workers, because a worker takes longer to start than a fault to run."""
    holder = site.start_worker()
    successor = site.start_worker()
    for point in sorted({"read", site.last_point}):
        for successor_point in ("read", "never"):
            assert site.overlap(holder, successor, point, successor_point) == site.safe_result(point)

    # A cancelled holder writes nothing, and leaves no lock in either server.
    before = site.total()
    holder.begin(1, "read", "cancel")
    assert holder.outcome() == "KeyboardInterrupt"
    successor.begin(10)
    assert successor.outcome() == "added"
    assert site.total() == before + 10

    # A clean restart without persistence forgets the frozen holder's lock and its fence.
    result = site.overlap(holder, successor, site.last_point, fault=Site.restart_lock_server)
    assert result == site.safe_result(site.last_point)

    # A redeployment kills a holder during its work, and a new process carries on.
    before = site.total()
    holder.begin(1, site.last_point)
    eventually(holder.has_frozen)
    holder.kill()
    successor.kill()
    site.end_lease()
    deployed = site.start_worker()
    deployed.begin(10)
    assert deployed.outcome() == "added"
    assert site.total() == before + 10


@pytest.mark.slow
@pytest.mark.parametrize(
    ("site", "routing"),
    [("django", "router"), ("django", "replica"), ("sqlalchemy", "binds"), ("sqlalchemy", "get_bind")],
    indirect=["site"],
)
def test_recipe_protects_a_model_in_another_database(site, routing):
    holder = site.start_worker(routing)
    successor = site.start_worker(routing)
    holder.begin(1)
    assert holder.outcome() == "added"
    for point in ("read", "commit"):
        assert site.overlap(holder, successor, point) == site.safe_result(point)


@pytest.mark.parametrize("site", ["redis"], indirect=True)
def test_accepted_write_is_a_success_in_an_outage_of_the_lock_server(site):
    holder = site.start_worker()
    holder.begin(1, "read")
    eventually(holder.has_frozen)
    site.locks.kill()
    assert holder.outcome() == "added"
    assert site.total() == 1


@pytest.mark.parametrize("site", ["django", "sqlalchemy"], indirect=True)
def test_successor_times_out_behind_an_open_transaction(site):
    site.edit("'5s'", "'50ms'")
    successor = site.start_worker()
    with site.database.connect(autocommit=False) as frozen:
        frozen.execute("SELECT pg_advisory_xact_lock(hashtextextended('account:7', 0))")
        successor.begin(10)
        assert successor.outcome() == "OperationalError"
    assert site.total() == 0


def test_rust_guide_has_the_same_script():
    script = example(PAGE, "Redis keys").split('"""')[1]
    assert script in (ROOT / "crates/redismutex/guide/recipes.md").read_text()
