"""The table "What happens when Redis goes down" of docs/operations/production.md, with the page's own
settings and therefore in real time."""

import contextlib
import os
import re
import shlex
import subprocess
import sys
import time
from pathlib import Path

import pytest

from redismutex import LockLost
from support.documents import example
from support.host import ROOT
from support.recipe_site import outcome, replaced, serve
from support.servers import Server
from support.waiting import PATIENCE, eventually

PAGE = "operations/production.md"
TEXT = (ROOT / "docs" / PAGE).read_text()
CRON = (ROOT / "docs/integrations/cron.md").read_text()
RESTART, OUTAGE = 0, 20
NIGHTLY_PAUSE = 60
both_faults = pytest.mark.parametrize("downtime", [RESTART, OUTAGE])


@pytest.fixture
def locks():
    config = TEXT.split("```text\n")[1].split("```")[0]
    server = Server(*(word for line in config.splitlines() for word in f"--{line}".split()), patient=False)
    yield server
    server.end()


def documented_url(pattern, text, server):
    return replaced(re.search(pattern, text, re.MULTILINE)[1], "locks.internal:6379", f"127.0.0.1:{server.port}")


def crash(server, downtime):
    server.kill()
    time.sleep(downtime)
    server.start()


@pytest.mark.timed
@both_faults
def test_laptop(own_server, downtime):
    server, names = own_server(patient=False), {}
    exec(replaced(example(PAGE, "On a laptop"), "6379", str(server.port)), names)
    ending = pytest.raises(LockLost) if downtime == OUTAGE else contextlib.nullcontext()
    with ending, names["mutex"].acquire("report"):
        crash(server, downtime)
        # This wait is shorter than the pause that the defaults would cause.
        names["mutex"].acquire("another").release()


@both_faults
def test_web_service(locks, quiet_server, tmp_path, monkeypatch, downtime):
    monkeypatch.setenv("REDISMUTEX_URL", documented_url(r"^\| One server without .*`(.*)`", TEXT, locks))
    recipe = example("integrations/web.md", "A request that waits")
    text = replaced(recipe, '{"shipped": order}', "await asyncio.to_thread(checkpoint)")
    # `serve` would add the times of the tests after `renew=True`.
    with serve(replaced(text, "renew=True", "renew = True"), quiet_server, tmp_path) as site:
        running = site.begin("/orders/1/ship")
        locks.kill()
        if downtime == OUTAGE:
            assert outcome(site.send("/orders/2/ship")) == 503
        locks.start()
        later = site.begin("/orders/3/ship")
        site.resume()
        site.resume()
        assert [outcome(running), outcome(later)] == [500 if downtime == OUTAGE else 200, 200]
        assert site.conn.get("runs") == b"2"


@both_faults
@pytest.mark.parametrize("moment", ["at its start", "while it runs"])
def test_nightly_job_runs_once(locks, tmp_path, request, downtime, moment):
    _, *options, _ = shlex.split(re.search(r"^5 3 \* \* \* (.*)", CRON, re.MULTILINE)[1])
    job = "echo began >> log; until [ -e end ]; do sleep 0.2; done; echo ended >> log"
    command = [Path(sys.executable).with_name("redismutex"), *options, "sh", "-c", job]
    environment = {**os.environ, "REDISMUTEX_URL": documented_url(r"^REDISMUTEX_URL=(.*)\n5 3 ", CRON, locks)}
    if moment == "at its start":
        locks.kill()
    hosts = [subprocess.Popen(command, cwd=tmp_path, env=environment) for _ in range(3)]
    for host in hosts:
        request.addfinalizer(host.kill)
    if moment == "while it runs":
        eventually((tmp_path / "log").exists, NIGHTLY_PAUSE + PATIENCE)
    crash(locks, downtime)
    if moment == "while it runs":
        # The job must outlast the lease that it had before the crash.
        time.sleep(NIGHTLY_PAUSE)
    (tmp_path / "end").touch()
    assert [host.wait(NIGHTLY_PAUSE + PATIENCE) for host in hosts] == [0, 0, 0]
    assert (tmp_path / "log").read_text() == "began\nended\n"
