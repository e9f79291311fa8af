"""The recipes of docs/integrations/job-queues.md, each in its real worker. `cargo xtask frameworks` installs
their packages and names this file; the gate does not collect it."""

import os
import signal
import subprocess
import sys

import pytest

from redismutex import RedisMutex
from support.documents import example
from support.processes import run_program
from support.waiting import LONG_LEASE, eventually

pytestmark = pytest.mark.usefixtures("no_dropped_guard")

# The arguments of `python -m` that start the worker, and a program that sends one job.
QUEUES = {
    "RQ": (
        "rq.cli worker --with-scheduler --url {url}",
        "import redis, rq; rq.Queue(connection=redis.from_url('{url}')).enqueue(jobs.report, 'Monday')",
    ),
    "Dramatiq": ("dramatiq jobs --processes 1", "jobs.report.send('Monday')"),
    "arq": (
        "arq jobs.WorkerSettings",
        """
import arq, asyncio
async def send():
    pool = await arq.create_pool(jobs.WorkerSettings.redis_settings)
    await pool.enqueue_job('report', 'Monday')
    await pool.aclose()
asyncio.run(send())
""",
    ),
    "Taskiq": (
        "taskiq worker jobs:broker --workers 1",
        """
import asyncio
async def send():
    await jobs.broker.startup()
    await jobs.report.kiq('Monday')
    await jobs.broker.shutdown()
asyncio.run(send())
""",
    ),
}


@pytest.mark.parametrize("name", QUEUES)
def test_recipe(own_server, tmp_path, name):
    """A busy job comes back twice, and runs when the lock is free."""
    server = own_server()
    conn, address, log = server.client(), f"127.0.0.1:{server.port}", tmp_path / "log"
    (tmp_path / "jobs.py").write_text(
        example("integrations/job-queues.md", name).replace("localhost:6379", address)
    )
    arguments, send = (text.format(url=f"redis://{address}/0") for text in QUEUES[name])
    waiters = set()

    def has_waited_three_times():
        waiters.update(conn.zrange("redismutex:{report}:queue", 0, -1))
        return len(waiters) >= 3

    with log.open("w") as output:
        command = [sys.executable, "-u", "-m", *arguments.split()]
        worker = subprocess.Popen(command, cwd=tmp_path, stdout=output, stderr=output, start_new_session=True)
    try:
        with RedisMutex(conn, expiry=LONG_LEASE, renew=True).acquire("report"):
            sender = run_program([sys.executable, "-c", f"import jobs\n{send}"], cwd=tmp_path)
            assert sender.returncode == 0, sender.stderr
            eventually(has_waited_three_times)
            assert "report for" not in log.read_text()
        eventually(lambda: "report for Monday" in log.read_text())
        assert "Traceback" not in log.read_text()
    finally:
        os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()
        print(log.read_text())
