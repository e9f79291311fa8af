"""The table "What happens when Redis goes down" of docs/operations/production.md, with the page's own
settings and therefore in real time. The recipes that rely on those settings meet their other
faults here too."""

import contextlib
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import pytest
import redis

from redismutex import LockLost, RedisMutex
from support.documents import example
from support.host import ROOT
from support.recipe_site import outcome, replaced, serve
from support.servers import Server, follows, free_port, listens, running_sentinel
from support.waiting import PATIENCE, eventually

PAGE = "operations/production.md"
TEXT = (ROOT / "docs" / PAGE).read_text()
CRON = (ROOT / "docs/guides/once.md").read_text()
RESTART, OUTAGE = 0, 20
NIGHTLY_PAUSE = 60
PROGRAM = Path(sys.executable).with_name("redismutex")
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
def test_without_the_pause(own_server, downtime):
    server = own_server(patient=False)
    setting = re.search(r"^\| `(after_failover=\w+)` \|", TEXT, re.MULTILINE)[1]
    mutex = RedisMutex(f"redis://localhost:{server.port}/0?{setting}")
    ending = pytest.raises(LockLost) if downtime == OUTAGE else contextlib.nullcontext()
    with ending, mutex.acquire("report"):
        crash(server, downtime)
        # This wait is shorter than the pause that the defaults would cause.
        mutex.acquire("another").release()


def single_server_url(server):
    return documented_url(r"^\| One server without .*`(.*)`", TEXT, server)


def web_service(control, place):
    recipe = example("integrations/web.md", "A request that waits")
    text = replaced(recipe, '{"shipped": order}', "await asyncio.to_thread(checkpoint)")
    return serve(text, control, place)


@both_faults
def test_web_service(locks, quiet_server, tmp_path, monkeypatch, downtime):
    monkeypatch.setenv("REDISMUTEX_URL", single_server_url(locks))
    with web_service(quiet_server, tmp_path) as site:
        running = site.begin("/orders/1/ship")
        locks.kill()
        early = site.send("/orders/2/ship") if downtime == OUTAGE else None
        time.sleep(downtime)
        locks.start()
        if early:
            assert outcome(early) == 503
        later = site.begin("/orders/3/ship")
        site.resume()
        site.resume()
        assert [outcome(running), outcome(later)] == [500 if downtime == OUTAGE else 200, 200]
        assert site.conn.get("runs") == b"2"


@pytest.mark.parametrize("is_killed", [True, False], ids=["killed", "stopped"])
def test_web_service_outlasts_a_worker(locks, quiet_server, tmp_path, monkeypatch, capfd, is_killed):
    monkeypatch.setenv("REDISMUTEX_URL", single_server_url(locks))
    (tmp_path / "other").mkdir()
    with web_service(quiet_server, tmp_path) as site, web_service(quiet_server, tmp_path / "other") as other:
        running = site.begin("/orders/1/ship")
        capfd.readouterr()
        if is_killed:
            site.process.kill()
            site.process.wait()
        else:
            # The recipe closes nothing, and leaves neither a lock nor a warning behind.
            site.process.terminate()
            site.resume()
            assert outcome(running) == 200
            site.process.wait(PATIENCE)
            assert not locks.admin().exists("order:1")
            assert capfd.readouterr().err == ""
        later = other.begin("/orders/1/ship")
        other.resume()
        assert outcome(later) == 200


@pytest.fixture
def sentinels(own_server):
    """The page's URL for three Sentinels with the page's timeout, and their primary."""
    primary = own_server("--repl-diskless-sync-delay", "0")
    options = ["--repl-diskless-sync-delay", "0", "--replicaof", f"127.0.0.1 {primary.port}"]
    replicas = [own_server(*options).admin() for _ in range(2)]
    eventually(lambda: all(map(follows, replicas)))
    timeout = re.search("`(sentinel down-after-milliseconds .*?)`", TEXT)[1]
    watch = f"sentinel monitor mymaster 127.0.0.1 {primary.port} 2"

    def knows_all(port):
        with redis.Redis("127.0.0.1", port, protocol=2) as sentinel:
            view = sentinel.sentinel_master("mymaster")
        return view["num-slaves"] == view["num-other-sentinels"] == 2

    with contextlib.ExitStack() as stack:
        ports = [stack.enter_context(running_sentinel(watch, timeout)) for _ in range(3)]
        eventually(lambda: all(map(knows_all, ports)))
        url = re.search(r"`(redis\+sentinel://.*?)`", TEXT)[1]
        yield replaced(url, "a,b,c", ",".join(f"127.0.0.1:{port}" for port in ports)), primary


def start(request, command, **options):
    """Starts a process that ends with the test."""
    process = subprocess.Popen(command, **options)
    request.addfinalizer(process.wait)
    request.addfinalizer(process.kill)
    return process


@pytest.mark.timed
def test_web_service_outlasts_a_failover(sentinels, quiet_server, tmp_path, monkeypatch):
    url, primary = sentinels
    monkeypatch.setenv("REDISMUTEX_URL", url)
    with web_service(quiet_server, tmp_path) as site:
        running = site.begin("/orders/1/ship")
        primary.kill()
        crashed = time.monotonic()
        later = site.begin("/orders/2/ship")
        print(f"the request waited for {time.monotonic() - crashed:.1f} s")
        site.resume()
        site.resume()
        assert [outcome(running), outcome(later)] == [200, 200]


def partner_recipe(body):
    """The recipe's function with another body, and without the call at its end."""
    recipe = example("guides/shares.md", "A limit and a rate together")
    return replaced(replaced(recipe, 'print("called")', body), "\ncall_partner()\n", "")


# Four threads call the partner without end. A third of the calls outlast `min_hold`.
CALLERS = """
import contextlib, itertools, threading, time, redismutex
numbers = itertools.count()

def note(event):
    with open("calls", "a") as calls:
        calls.write(f"{time.monotonic()} {os.getpid()} {event}\\n")

def partner():
    note("start")
    time.sleep(6 if next(numbers) % 3 == 2 else 0.1)
    note("end")

def keep_calling():
    while True:
        with contextlib.suppress(redismutex.MutexUnavailableError, redismutex.BlockTimeExceedError):
            call_partner()

for _ in range(4):
    threading.Thread(target=keep_calling).start()
"""
# A call can start this many seconds after its permit was granted.
CALL_DELAY = 0.5


@pytest.mark.timed
@pytest.mark.parametrize("fault", ["empty restart", "outage", "kill"])
def test_limit_and_rate_hold_together(own_server, tmp_path, monkeypatch, request, fault):
    server, calls = own_server(patient=False), tmp_path / "calls"
    monkeypatch.setenv("REDISMUTEX_URL", single_server_url(server))
    calls.touch()
    command = [sys.executable, "-c", partner_recipe("partner()") + CALLERS]
    workers = {worker.pid: worker for worker in (start(request, command, cwd=tmp_path) for _ in range(3))}

    def events():
        lines = map(str.split, calls.read_text().splitlines())
        return sorted((float(at), int(pid), event) for at, pid, event in lines)

    def starts():
        return [(at, pid) for at, pid, event in events() if event == "start"]

    eventually(lambda: len(starts()) >= 10)
    victim = starts()[-1][1] if fault == "kill" else None
    if victim:
        workers[victim].kill()
    else:
        crash(server, OUTAGE if fault == "outage" else RESTART)
    faulted = time.monotonic()
    eventually(lambda: len(starts()) >= 25, 2 * PATIENCE)

    times = [at for at, _ in starts()]
    shortest = min(sixth - first for first, sixth in zip(times, times[5:]))
    running, most = dict.fromkeys(workers, 0), 0
    for at, pid, event in events():
        running[pid] += 1 if event == "start" else -1
        most = max(most, sum(count for owner, count in running.items() if owner != victim or at < faulted))
    longest = max(later - earlier for earlier, later in zip(times, times[1:]))
    print(f"{most} at once, six starts in {shortest:.3f} s, no start for {longest:.1f} s")
    assert 1 < most <= 5
    # Twelve such steps make a minute, which therefore has at most 60 starts.
    assert shortest > 5 - CALL_DELAY


@pytest.mark.timed
def test_call_that_loses_its_permit_ends_with_lock_lost(own_server, monkeypatch):
    server = own_server(patient=False)
    monkeypatch.setenv("REDISMUTEX_URL", single_server_url(server))
    names = {"partner": lambda: crash(server, OUTAGE)}
    exec(partner_recipe("partner()"), names)
    with pytest.raises(LockLost):
        names["call_partner"]()


@pytest.mark.timed
def test_rate_with_a_min_hold_above_the_pause_doubles_in_an_empty_restart(own_server, monkeypatch):
    server, times = own_server(patient=False), []
    monkeypatch.setenv("REDISMUTEX_URL", single_server_url(server))
    names = {"partner": lambda: times.append(time.monotonic())}
    exec(replaced(partner_recipe("partner()"), "limit=5, min_hold=5", "limit=60, min_hold=60"), names)
    for number in range(120):
        if number == 60:
            crash(server, RESTART)
        names["call_partner"]()
    print(f"120 calls in {times[-1] - times[0]:.1f} s")
    assert times[-1] - times[0] < 20


def nightly_job(server, job):
    """The command and the environment of the crontab, with a shell's `job` as the backup."""
    _, *options, _ = shlex.split(re.search(r"^5 3 \* \* \* (.*)", CRON, re.MULTILINE)[1])
    url = documented_url(r"^REDISMUTEX_URL=(.*)\n5 3 ", CRON, server)
    return [PROGRAM, *options, "sh", "-c", job], {**os.environ, "REDISMUTEX_URL": url}


def exporter(request, url):
    """Starts the recipe's exporter, and returns a function that reads a metric of the backup."""
    port = free_port()
    line = replaced(
        re.search("^redismutex (exporter .*)", CRON, re.MULTILINE)[1], "0.0.0.0:9797", f"127.0.0.1:{port}"
    )
    start(request, [PROGRAM, *line.split()], env={**os.environ, "REDISMUTEX_URL": url})
    eventually(lambda: listens(port))

    def read(series):
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=PATIENCE) as answer:
            found = re.search(f"^{re.escape(series)} (.*)", answer.read().decode(), re.MULTILINE)
        return float(found[1]) if found else None

    return read


STARTED = 'redismutex_once_last_start_timestamp_seconds{key="backup"}'
SUCCEEDED = 'redismutex_once_last_success_timestamp_seconds{key="backup"}'
EXIT_CODE = 'redismutex_once_last_exit_code{key="backup"}'


def test_exporter_of_the_nightly_job_sees_a_killed_host_and_the_retry(locks, tmp_path, request):
    url = documented_url("^export REDISMUTEX_URL='(.*)'", CRON, locks)
    read, read_database_0 = exporter(request, url), exporter(request, single_server_url(locks))
    eventually(lambda: read("redismutex_up"))
    assert read(STARTED) is None

    command, environment = nightly_job(locks, "echo began >> log; [ -e end ] || exec sleep 300")
    assert environment["REDISMUTEX_URL"] == url
    host = start(request, command, cwd=tmp_path, env=environment)
    eventually((tmp_path / "log").exists, NIGHTLY_PAUSE + PATIENCE)
    host.kill()
    eventually(lambda: time.sleep(0.5) or read(EXIT_CODE) == -1, NIGHTLY_PAUSE + PATIENCE)
    assert read(STARTED)
    assert read(SUCCEEDED) is None

    (tmp_path / "end").touch()
    assert start(request, command, cwd=tmp_path, env=environment).wait(PATIENCE) == 0
    eventually(lambda: read(SUCCEEDED) and read(EXIT_CODE) == 0)
    assert (tmp_path / "log").read_text() == "began\nbegan\n"
    assert read_database_0("redismutex_up") == 1
    assert read_database_0(STARTED) is None


@pytest.mark.skipif(not (shutil.which("promtool") or os.environ.get("CI")), reason="needs promtool")
def test_only_the_absent_rule_reports_a_job_that_never_ran(tmp_path):
    section = (ROOT / "docs/operations/monitoring.md").read_text().split("# A job that has never run\n")[1]
    (tmp_path / "jobs.yml").write_text(section.split("```yaml\n")[1].split("```")[0])

    def case(series, alerts_by_time):
        healthy = ["redismutex_up", "redismutex_grantable", "redismutex_once_keys_omitted"]
        inputs = [{"series": name, "values": "1x420"} for name in healthy + series]
        query = 'count by (alertname) (ALERTS{alertstate="firing"})'
        checks = [
            {
                "expr": query,
                "eval_time": at,
                "exp_samples": [{"labels": f'{{alertname="{it}"}}', "value": 1} for it in alerts],
            }
            for at, alerts in alerts_by_time.items()
        ]
        return {"interval": "4m", "input_series": inputs, "promql_expr_test": checks}

    tests = [
        case([], {"25h": [], "27h": ["BackupNeverRan"]}),
        case([STARTED, SUCCEEDED], {"25h": [], "27h": ["RedismutexJobOverdue"]}),
    ]
    rules = [str(ROOT / "deploy/alerts.yml"), "jobs.yml"]
    (tmp_path / "test.yml").write_text(
        json.dumps({"rule_files": rules, "evaluation_interval": "4m", "tests": tests})
    )
    assert subprocess.run(["promtool", "test", "rules", "test.yml"], cwd=tmp_path, check=False).returncode == 0


@both_faults
@pytest.mark.parametrize("moment", ["at its start", "while it runs"])
def test_nightly_job_runs_once(locks, tmp_path, request, downtime, moment):
    job = "echo began >> log; until [ -e end ]; do sleep 0.2; done; echo ended >> log"
    command, environment = nightly_job(locks, job)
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
