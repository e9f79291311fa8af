"""The README's nightly job, with real beats and a real worker, through an outage of their Redis."""

import contextlib
import os
import signal
import subprocess
import sys
import time

import pytest

from support.host import ROOT
from support.servers import Server
from support.waiting import eventually

BEATS = 2
# Celery's own retries of a message end within a second.
OUTAGE_SECONDS = 3
# The night comes when the test writes the file `night`, and the task records its runs and its ends.
ADDITIONS = """
import pathlib, celery.schedules, celery.signals

def record(event):
    with open("events", "a") as events:
        events.write(event + "\\n")

class Night(celery.schedules.schedule):
    def is_due(self, last_run_at):
        night = pathlib.Path("night")
        is_due = night.exists() and last_run_at.timestamp() < night.stat().st_mtime
        if is_due:
            record("due")
        return celery.schedules.schedstate(is_due, 0.1)

@celery.signals.beat_init.connect
def connect(sender, **_):
    # As after an earlier night. Only its first connection does a beat retry by itself.
    app.send_task("celery.accumulate", producer=sender.scheduler.producer)
    record("beat")

app.conf.beat_schedule["export"]["schedule"] = Night(3600)
app.conf.beat_max_loop_interval = 0.1
celery.signals.task_success.connect(lambda sender, **_: record(sender.name), weak=False)
"""


def nightly_job(port):
    [text] = [it for it in (ROOT / "README.md").read_text().split("```") if "beat_schedule" in it]
    text = text.removeprefix("python").replace("    ...", '    record("ran")')
    # The pause after a restart has its own tests.
    text = text.replace("localhost:6379/1", "localhost:6379/1?after_restart=grant_at_once")
    return text.replace("localhost:6379", f"127.0.0.1:{port}") + ADDITIONS


@contextlib.contextmanager
def celery(place, *words):
    command = [sys.executable, "-m", "celery", "-A", "tasks", *words]
    process = subprocess.Popen(command, cwd=place, start_new_session=True)
    try:
        yield
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@pytest.fixture
def own_server():
    server = Server("--appendonly", "yes", "--appendfsync", "always")
    yield server
    server.end()


def test_night_that_begins_in_an_outage_runs_once(own_server, tmp_path):
    (tmp_path / "tasks.py").write_text(nightly_job(own_server.port))
    events = tmp_path / "events"
    events.touch()

    def count(event):
        return events.read_text().split().count(event)

    with contextlib.ExitStack() as running:
        for number in range(BEATS):
            running.enter_context(celery(tmp_path, "beat", "--schedule", f"schedule-{number}"))
        eventually(lambda: count("beat") == BEATS)
        own_server.kill()
        (tmp_path / "night").touch()
        eventually(lambda: count("due"))
        time.sleep(OUTAGE_SECONDS)
        own_server.start()
        running.enter_context(celery(tmp_path, "worker", "--pool", "solo", "--without-mingle"))
        eventually(lambda: count("export") == BEATS)
    assert count("ran") == 1
