"""Locks under gevent and eventlet, with monkey patches applied before or after the import."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
import redis

from support.locks import leftovers
from support.processes import end, read_program, run_program, run_script
from support.runtimes import PATCH, SPAWN
from support.servers import Server
from support.waiting import LIMITS, PATIENCE, eventually

MAKE = (
    LIMITS
    + """
import sys, time, redis
from redismutex import RedisMutex, MutexUnlockError
port, key = int(sys.argv[1]), sys.argv[2]
conn = redis.StrictRedis(host="127.0.0.1", port=port, db=1)
wanted, expected = sys.argv[3:5]
mutex = RedisMutex(conn, delay=0.5, transport=wanted, **PATIENT)
"""
)
USE = (
    LIMITS
    + """
with mutex.acquire_lock(key):
    pass
thrown_away = mutex.acquire(key); del thrown_away
brief = RedisMutex(conn, renew=True, **PATIENT); brief.acquire(key + "3").release()
"""
)
WORK = LIMITS + read_program("greenlet_turns")


# The library, the `transport` argument, and the transport that results.
SETUPS = [("gevent", "auto", "native"), ("gevent", "client", "client"), ("eventlet", "auto", "client")]


@pytest.mark.parametrize("when", ["first", "before the mutex", "after the mutex", "after its use"])
@pytest.mark.parametrize(("library", "wanted", "expected"), [SETUPS[0], SETUPS[2]])
def test_greenlets_take_turns_whenever_patched(server, conn, key, library, wanted, expected, when):
    patch = PATCH[library]
    before = {
        "first": [patch, MAKE],
        "before the mutex": ["import redis, redismutex", patch, MAKE],
        "after the mutex": [MAKE, patch],
        "after its use": [MAKE, USE, patch],
    }[when]
    script = "\n".join([*before, SPAWN[library], WORK])
    command = [sys.executable, "-c", script, str(server.port), key, wanted, expected]
    ran = run_program(command)
    assert (ran.stdout, ran.returncode) == ("done\n", 0), ran.stderr
    assert leftovers(conn, key) == []


@pytest.mark.parametrize(("library", "wanted", "expected"), SETUPS)
def test_greenlets_take_turns_where_threads_are_not_patched(server, conn, key, library, wanted, expected):
    patch = PATCH[library].replace("patch_all()", "patch_all(thread=False)")
    patch = patch.replace("monkey_patch()", "monkey_patch(thread=False)")
    assert "thread=False" in patch
    script = "\n".join([patch, MAKE, SPAWN[library], WORK])
    command = [sys.executable, "-c", script, str(server.port), key, wanted, expected]
    ran = run_program(command)
    assert (ran.stdout, ran.returncode) == ("done\n", 0), ran.stderr
    assert leftovers(conn, key) == []


def test_a_url_is_refused_under_eventlet_at_first_use(server: Server, key: str) -> None:
    """Every greenlet would stand still for as long as one waits, the holder too."""
    script = f"""
import sys
from redismutex import RedisMutex, MutexConfigError
early = RedisMutex(sys.argv[1])
{PATCH["eventlet"]}
for work in (lambda: early.acquire_lock(sys.argv[2]), lambda: RedisMutex(sys.argv[1])):
    try:
        work()
    except MutexConfigError as error:
        assert "eventlet" in str(error) and "client" in str(error), error
        print("refused", early.transport)
"""
    ran = run_program([sys.executable, "-c", script, server.url, key])
    assert ran.stdout == "refused native\n" * 2, ran.stderr


TASKS = (
    LIMITS
    + """
import os, time, redis
from celery import Celery
from redismutex import RedisMutex

url = f"redis://127.0.0.1:{os.environ['PORT']}/2"
app = Celery("tasks", broker=url)
conn = redis.StrictRedis(host="127.0.0.1", port=int(os.environ["PORT"]), db=1)
key = os.environ["KEY"]
mutex = RedisMutex(conn, **PATIENT)

@app.task
def work():
    with mutex.acquire_lock(key):
        if conn.incr(key + ":inside") == 1 and mutex.transport == "native":
            conn.incr(key + ":done")
        time.sleep(0.01)
        conn.decr(key + ":inside")

if __name__ == "__main__":
    for _ in range(30):
        work.delay()
"""
)


def test_a_celery_worker_with_gevent_does_all_tasks(
    server: Server, conn: redis.StrictRedis, key: str, tmp_path: Path
) -> None:
    (tmp_path / "tasks.py").write_text(TASKS)
    environment = {**os.environ, "PORT": str(server.port), "KEY": key}
    subprocess.run([sys.executable, "tasks.py"], cwd=tmp_path, env=environment, check=True, timeout=PATIENCE)
    command = [sys.executable, "-m", "celery", "-A", "tasks", "worker", "-P", "gevent", "-c", "15", "-l", "error"]
    with subprocess.Popen(command, cwd=tmp_path, env=environment, stdout=subprocess.DEVNULL) as process:
        try:
            eventually(lambda: int(conn.get(key + ":done") or 0) == 30)
        finally:
            end(process)
    assert leftovers(conn, key) == []


TIMEOUT = """
import gevent, os, signal, sys
server = int(sys.argv[5])
mutex.holder(key)
os.kill(server, signal.SIGSTOP)
def count():
    # In short sleeps, so that a stall counts as one of them.
    for _ in range(90):
        gevent.sleep(0.01)
    print("later", flush=True)
later = gevent.spawn(count)
try:
    with gevent.Timeout(0.1):
        mutex.acquire(key)
except gevent.Timeout:
    print("timeout", flush=True)
later.join()
os.kill(server, signal.SIGCONT)
"""


@pytest.mark.timed
def test_timeout_of_gevent_waits_for_no_silent_server(own_server, key, transport):
    server = own_server()
    script = PATCH["gevent"] + MAKE + TIMEOUT
    ended = run_script(script, str(server.port), key, transport, transport, str(server.process.pid))
    assert (ended.stdout, ended.stderr) == ("timeout\nlater\n", "")
    eventually(lambda: leftovers(server.client(), key) == [])
