"""The nightly task of docs/guides/once.md, with real beats and a real worker, through a crash of
their Redis and the kill of a run."""

import contextlib
import os
import signal
import subprocess
import sys
import time

import pytest

from support.documents import example
from support.recipe_site import replaced
from support.waiting import eventually

BEATS = 2
# Celery's own retries of a message end within a second.
OUTAGE_SECONDS = 3
# The export lasts while the file `hold` exists, and leaves its process's id in the file `runner`.
EXPORT = """
import os, time

def record(event):
    with open("events", "a") as events:
        events.write(event + "\\n")

def work():
    pathlib.Path("runner").write_text(str(os.getpid()))
    record("began")
    while os.path.exists("hold"):
        time.sleep(0.01)
    record("ended")
"""
# The night comes when the test writes the file `night`.
ADDITIONS = """
import pathlib, celery.schedules, celery.signals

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
def locks(own_server, tmp_path):
    """The server of the broker and the lock. The recipe that uses it is in `tmp_path`."""
    server = own_server("--appendonly", "yes", "--appendfsync", "always")
    text = replaced(example("guides/once.md", "A nightly Celery task"), 'print("exporting")', "work()")
    text = replaced(text, "default_retry_delay=10", "default_retry_delay=1")
    text = text.replace("localhost:6379", f"127.0.0.1:{server.port}")
    (tmp_path / "tasks.py").write_text(text + EXPORT + ADDITIONS)
    return server


@pytest.fixture
def count(tmp_path):
    events = tmp_path / "events"
    events.touch()
    return lambda event: events.read_text().split().count(event)


def test_night_that_begins_in_an_outage_runs_once(locks, count, tmp_path):
    with contextlib.ExitStack() as running:
        for number in range(BEATS):
            running.enter_context(celery(tmp_path, "beat", "--schedule", f"schedule-{number}"))
        eventually(lambda: count("beat") == BEATS)
        locks.kill()
        (tmp_path / "night").touch()
        eventually(lambda: count("due"))
        time.sleep(OUTAGE_SECONDS)
        locks.start()
        running.enter_context(celery(tmp_path, "worker", "--pool", "solo", "--without-mingle"))
        eventually(lambda: count("export") == BEATS)
    assert count("began") == 1


def test_killed_export_starts_over_and_ends_once(locks, count, tmp_path):
    (tmp_path / "hold").touch()
    send = [sys.executable, "-c", "import tasks; tasks.export.delay(); tasks.export.delay()"]
    with celery(tmp_path, "worker", "--concurrency", "2", "--without-mingle"):
        subprocess.run(send, cwd=tmp_path, check=True)
        eventually(lambda: count("began"))
        os.kill(int((tmp_path / "runner").read_text()), signal.SIGKILL)
        (tmp_path / "hold").unlink()
        # The killed copy succeeds too, so it was redelivered.
        eventually(lambda: count("export") == 2)
    assert (count("began"), count("ended")) == (2, 1)
