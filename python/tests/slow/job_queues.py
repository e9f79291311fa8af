"""The recipes of docs/integrations/job-queues.md, each in its real worker. `cargo xtask slow frameworks` installs
their packages and names this file; the gate does not collect it.

`-k queue_RQ` selects the tests of one queue. `-k RQ` would match arq too."""

import os
import re
import signal
import subprocess
import sys
import time
from typing import Callable, NamedTuple

import pytest

from redismutex import RedisMutex
from support.documents import example
from support.host import ROOT
from support.processes import read_program, run_program
from support.waiting import LONG_LEASE, SHORT_LEASE, eventually

pytestmark = [pytest.mark.timed, pytest.mark.usefixtures("no_dropped_guard")]

PAGE = "integrations/job-queues.md"
RQ_SETTINGS = example(PAGE, "Starting RQ's worker")
(RQ_ARGUMENTS,) = re.findall(r"Run `rq (.*?)`", (ROOT / "docs" / PAGE).read_text())

ARQ_SENDER = """
import arq, asyncio
async def send():
    pool = await arq.create_pool(jobs.WorkerSettings.redis_settings)
    await pool.enqueue_job('report', 'Monday')
    await pool.aclose()
asyncio.run(send())
"""
TASKIQ_SENDER = """
import asyncio
async def send():
    await jobs.broker.startup()
    await jobs.report.kiq('Monday')
    await jobs.broker.shutdown()
asyncio.run(send())
"""
TASKIQ_RETRIES = """
from taskiq import SimpleRetryMiddleware
broker.add_middlewares(SimpleRetryMiddleware(default_retry_label=True))
"""
# RQ's child imports the recipe, and ends with `os._exit`, which runs no `atexit` hook.
RECORD_IMPORTS = """
import os, sys
inherited = set(sys.modules)
real_exit = os._exit
def record_and_exit(status):
    job_probe.record("imports", " ".join(set(sys.modules) - inherited))
    real_exit(status)
os._exit = record_and_exit
"""


def is_taskiq_drained(broker):
    stream, (group,) = broker.pipeline().xinfo_stream("taskiq").xinfo_groups("taskiq").execute()
    return group["last-delivered-id"] == stream["last-generated-id"] and not group["pending"]


class Queue(NamedTuple):
    #: The arguments of `python -m` that start the worker.
    worker: str
    #: A program that sends one job.
    sender: str
    #: Whether the job has ended for good, so that no retry of it waits in the broker.
    is_drained: Callable


QUEUES = {
    "RQ": Queue(
        f"rq.cli {RQ_ARGUMENTS}",
        "import redis, rq; rq.Queue(connection=redis.from_url('{url}')).enqueue(jobs.report, 'Monday')",
        lambda broker: broker.exists("rq:finished:default", "rq:failed:default"),
    ),
    "Dramatiq": Queue(
        "dramatiq jobs --processes 1",
        "jobs.report.send('Monday')",
        lambda broker: not broker.exists("dramatiq:default.msgs", "dramatiq:default.DQ.msgs"),
    ),
    "arq": Queue("arq jobs.WorkerSettings", ARQ_SENDER, lambda broker: not broker.exists("arq:queue")),
    "Taskiq": Queue("taskiq worker jobs:broker --workers 1", TASKIQ_SENDER, is_taskiq_drained),
}
queue_id = "queue_{}".format


class Site:
    """One recipe and its worker. The broker has a server of its own, which stays up."""

    def __init__(self, name, directory, own_server):
        self.name = name
        self.queue = QUEUES[name]
        self.recipe = example(PAGE, name)
        self.sender = self.queue.sender
        self.directory = directory
        self.log = directory / "log"
        self.locks = own_server(patient=False)
        self.broker = own_server(patient=False)
        self.worker = None

    def turn_on_retries(self):
        if self.name == "RQ":
            self.sender = self.sender.replace("'Monday'", "'Monday', retry=rq.Retry(max=3)")
        else:
            self.recipe += TASKIQ_RETRIES

    def send_job(self, **lock_settings):
        """Starts the worker, and sends it one job."""
        url = f"redis://127.0.0.1:{self.broker.port}/0"
        recipe = self.recipe.replace("redis://localhost:6379/0", url)
        recipe = recipe.replace("redis://localhost:6379/1", self.locks.url_with(**lock_settings))
        work = "await job_probe.work_async(" if "async def" in recipe else "job_probe.work("
        recipe = recipe.replace("print(", work)
        (self.directory / "job_probe.py").write_text(read_program("job_probe"))
        (self.directory / "jobs.py").write_text(f"{recipe}\nimport job_probe\njob_probe.watch(globals())\n")
        if self.name == "RQ":
            (self.directory / "rq_settings.py").write_text(RQ_SETTINGS.replace("redis://localhost:6379/0", url))
        command = [sys.executable, "-u", "-m", *self.queue.worker.split()]
        with self.log.open("w") as output:
            self.worker = subprocess.Popen(
                command, cwd=self.directory, stdout=output, stderr=output, start_new_session=True
            )
        program = f"import jobs\n{self.sender.format(url=url)}"
        sender = run_program([sys.executable, "-c", program], cwd=self.directory)
        assert sender.returncode == 0, sender.stderr

    def lines(self, name):
        path = self.directory / name
        return path.read_text().splitlines() if path.exists() else []

    def let_work_finish(self):
        (self.directory / "may_finish").touch()

    def is_drained(self):
        with self.broker.admin() as broker:
            return self.queue.is_drained(broker)

    def count_all_runs(self):
        self.let_work_finish()
        eventually(self.is_drained)
        return self.lines("runs").count("report for Monday")

    def finish_job_in_an_outage(self, outlasts_lease):
        """The lock's server dies during the work, and is back once the locked function has ended."""
        lease = SHORT_LEASE if outlasts_lease else LONG_LEASE
        # A failover pause would only delay a wrong second run.
        self.send_job(expiry=lease, after_failover="grant_at_once")
        eventually(lambda: self.lines("runs"))
        self.locks.kill()
        if outlasts_lease:
            time.sleep(lease)
        self.let_work_finish()
        eventually(lambda: self.lines("endings"))
        self.locks.start()


@pytest.fixture(params=QUEUES, ids=queue_id)
def site(request, tmp_path, own_server):
    site = Site(request.param, tmp_path, own_server)
    yield site
    if site.worker is not None:
        os.killpg(site.worker.pid, signal.SIGKILL)
        site.worker.wait()
        print(site.log.read_text(), site.lines("endings"))


def test_busy_job_comes_back_until_the_lock_is_free(site):
    with RedisMutex(site.locks.url, expiry=LONG_LEASE, renew=True).acquire("report"):
        site.send_job()
        eventually(lambda: site.lines("endings").count("BlockTimeExceedError") >= 2)
        assert not site.lines("runs")
    assert site.count_all_runs() == 1
    assert "Traceback" not in site.log.read_text()


@pytest.mark.parametrize("site", ["RQ"], ids=queue_id, indirect=True)
def test_forked_job_imports_no_module_of_redismutex(site):
    """Neither with the recipe, nor later for a busy lock or a free one."""
    site.recipe = RECORD_IMPORTS + site.recipe
    with RedisMutex(site.locks.url, expiry=LONG_LEASE, renew=True).acquire("report"):
        site.send_job()
        eventually(lambda: site.lines("endings"))
    assert site.count_all_runs() == 1
    eventually(lambda: len(site.lines("imports")) == len(site.lines("endings")))
    for line in site.lines("imports"):
        modules = line.split()
        assert "job_probe" in modules
        assert [name for name in modules if name.startswith("redismutex")] == []


def test_job_runs_once_after_an_outage_before_its_work(site):
    site.locks.kill()
    started = time.monotonic()
    site.send_job()
    eventually(lambda: site.lines("endings").count("MutexUnavailableError") >= 2 or site.is_drained())
    assert not site.lines("runs")
    site.locks.start()
    assert site.count_all_runs() == 1
    assert "Traceback" not in site.log.read_text()
    assert len(site.lines("endings")) <= 2 * (time.monotonic() - started), "the job bounced in a tight loop"


def test_job_succeeds_once_in_an_outage_at_its_release(site):
    site.finish_job_in_an_outage(outlasts_lease=False)
    assert site.count_all_runs() == 1
    assert site.lines("endings") == ["returned"]
    assert "Traceback" not in site.log.read_text()


def test_job_fails_once_in_an_outage_longer_than_its_lease(site):
    site.finish_job_in_an_outage(outlasts_lease=True)
    assert site.count_all_runs() == 1
    assert site.lines("endings") == ["LockLost"]
    eventually(lambda: "LockLost" in site.log.read_text())


@pytest.mark.parametrize(("on_lost", "runs"), [("raise", 2), ("log", 1)])
@pytest.mark.parametrize("site", ["RQ", "Taskiq"], ids=queue_id, indirect=True)
def test_optional_retries_repeat_a_job_unless_its_loss_is_only_logged(site, on_lost, runs):
    site.turn_on_retries()
    site.recipe = site.recipe.replace("block_time=1", f"block_time=1, on_lost={on_lost!r}")
    site.finish_job_in_an_outage(outlasts_lease=True)
    assert site.count_all_runs() == runs
