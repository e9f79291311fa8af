"""`cache_lock` on PostgreSQL: under gunicorn, with a frozen holder, and in each end of a transaction."""

import json
import os
import signal
import subprocess
import sys
import time
from contextlib import closing
from http.client import HTTPConnection

import pytest

from support.host import ROOT
from support.locks import queued
from support.processes import end, run_program
from support.servers import free_port, listens
from support.waiting import PATIENCE, eventually

pytestmark = pytest.mark.usefixtures("no_dropped_guard")


@pytest.fixture
def shop(database, quiet_server, tmp_path):
    """The options of a child process that imports `support.django_shop`."""
    database.execute("CREATE TABLE orders (id int PRIMARY KEY, paid int); INSERT INTO orders VALUES (1, 0)")
    variables = {
        "TEST_URL": quiet_server.url,
        "TEST_DATABASE": json.dumps(database.django),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        # gunicorn puts its control socket in one of these.
        "HOME": str(tmp_path),
        "XDG_RUNTIME_DIR": str(tmp_path),
    }
    return {"cwd": ROOT / "python/tests", "env": {**os.environ, **variables}}


@pytest.fixture
def send(shop):
    """Sends a request to gunicorn, and does not wait for the answer."""
    port = free_port()
    words = f"-m gunicorn support.django_shop --preload --workers 2 --timeout 0 -b 127.0.0.1:{port}"
    process = subprocess.Popen([sys.executable, *words.split()], **shop)

    def send(path):
        request = HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
        request.request("GET", path)
        return request

    try:
        eventually(lambda: listens(port))
        yield send
    finally:
        end(process)


def finish(*requests):
    for request in requests:
        with closing(request), request.getresponse() as response:
            assert response.status == 200


def paid(database):
    return database.execute("SELECT paid FROM orders")[0][0]


@pytest.mark.parametrize("cases", ["atomic", "commit"])
def test_cases_in_a_configured_django(shop, cases):
    words = f"-m pytest -q --tb=short -c {os.devnull} --rootdir . --noconftest -p no:cacheprovider -W error"
    ran = run_program([sys.executable, *words.split(), f"support/django_{cases}_cases.py"], **shop)
    assert ran.returncode == 0, ran.stdout + ran.stderr


def test_cache_lock_keeps_a_second_request_out_until_the_commit(send, database, quiet_conn):
    totals = {}
    for form in ("redis-py", "plain", "atomic"):
        database.execute("UPDATE orders SET paid = 0")
        quiet_conn.delete("at-gate", "gate-open", "has-read")
        # The first request waits between the end of its block and its commit.
        first = send(f"/increment/{form}?gate")
        eventually(lambda: quiet_conn.exists("at-gate"))
        second = send(f"/increment/{form}?announce")
        eventually(lambda: quiet_conn.exists("has-read") or queued(quiet_conn, "order:1"))
        quiet_conn.set("gate-open", 1)
        finish(first, second)
        totals[form] = paid(database)
    assert totals == {"redis-py": 1, "plain": 2, "atomic": 2}


def test_pairs_of_increments_lose_nothing(send, database):
    """With REDISMUTEX_TEST_INCREMENTS=320 and `-s`, this also prints what the other forms lose."""
    measured = os.environ.get("REDISMUTEX_TEST_INCREMENTS")
    pairs = int(measured or 20) // 2
    for form in ("redis-py", "Lock") * bool(measured) + ("plain", "atomic"):
        database.execute("UPDATE orders SET paid = 0")
        began = time.monotonic()
        for _ in range(pairs):
            finish(*(send(f"/increment/{form}?work=0.005") for _ in range(2)))
        print(f"{form}: lost {2 * pairs - paid(database)} of {2 * pairs} in {time.monotonic() - began:.1f} s")
        assert form in ("redis-py", "Lock") or paid(database) == 2 * pairs


def test_recipe_commits_and_frees_its_lock_after_a_disconnect(send, database, quiet_conn):
    with closing(send("/pay")):
        eventually(lambda: quiet_conn.exists("at-gate"))
    assert quiet_conn.exists("order:1")
    quiet_conn.set("gate-open", 1)
    eventually(lambda: not quiet_conn.exists("order:1"))
    assert paid(database) == 1


@pytest.mark.parametrize(
    ("form", "moment", "outcome"),
    [
        ("owns", "in the block", ("lost\n", 0)),
        ("joins", "in the block", ("lost\n", 0)),
        # The control, and the gap that only the database can close.
        ("plain", "in the block", ("lost\n", 1)),
        ("joins", "before COMMIT", ("", 1)),
        ("joins with a timeout", "before COMMIT", ("ended\n", 0)),
    ],
)
def test_holder_that_is_frozen_beyond_its_lease(shop, database, quiet_conn, form, moment, outcome):
    script = f"from support.django_shop import freeze; freeze({form!r}, {moment!r})"
    with subprocess.Popen([sys.executable, "-c", script], stdout=subprocess.PIPE, text=True, **shop) as holder:
        try:
            assert os.WIFSTOPPED(eventually(lambda: os.waitpid(holder.pid, os.WUNTRACED | os.WNOHANG)[1]))
            eventually(lambda: not quiet_conn.exists("order:1"))
            if "timeout" in form:
                eventually(lambda: database.execute("SELECT 1 FROM orders FOR UPDATE SKIP LOCKED"))
        finally:
            holder.send_signal(signal.SIGCONT)
        assert (holder.communicate(timeout=PATIENCE)[0], paid(database)) == outcome
    assert holder.returncode == 0
