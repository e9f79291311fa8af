"""gevent and eventlet as they are: sockets and threads patched before this package is imported, and
after."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Callable

import pytest
import redis

from conftest import LIMITS, PATIENCE, Server, eventually, free_port, leftovers, run_program, run_script
from surroundings import PATCH, SPAWN

MAKE = (
    LIMITS
    + """
import sys, time, redis
from redismutex import RedisMutex, MutexUnlockError
port, key = int(sys.argv[1]), sys.argv[2]
conn = redis.StrictRedis(host="127.0.0.1", port=port, db=1)
mutex = RedisMutex(conn, delay=0.5, **PATIENT)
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
# Each sees what is its own, nobody is inside with another, and the others go on while one waits.
WORK = (
    LIMITS
    + """
assert mutex.transport == "client", mutex.transport
inside, fences, ticks, done = [], [], 0, False

def work(number):
    with mutex.acquire_lock(key) as held:
        inside.append(number)
        assert inside == [number], inside
        assert (mutex.key, mutex.value) == (key, held.value)
        fences.append(held.fence)
        time.sleep(0.01)
        assert conn.get(key) == mutex.value.encode()
        inside.remove(number)
    assert mutex.key is None
    try:
        mutex.release_lock()
    except MutexUnlockError:
        return
    raise AssertionError("it released somebody else's lock")

def tick():
    global ticks
    while not done:
        ticks += 1
        time.sleep(0.005)

ticking = spawn(tick)
begin = time.monotonic()
join([spawn(work, number) for number in range(30)])
took = time.monotonic() - begin
assert len(fences) == 30 and fences == sorted(fences), fences
assert took < PATIENCE, took
assert ticks > 20, ticks
with RedisMutex(conn, expiry=SHORT_LEASE, renew=True).acquire_lock(key) as held:
    before = float("inf")
    while 0 < (left := held.remaining()) <= before:
        before = left
        time.sleep(0.01)
    assert held.owned
thrown_away = mutex.acquire(key); del thrown_away
with mutex.acquire_lock(key):
    pass
done = True
join([ticking])
print("done")
"""
)


@pytest.mark.parametrize("when", ["first", "before the mutex", "after the mutex", "after its use"])
@pytest.mark.parametrize("library", ["gevent", "eventlet"])
def test_greenlets_take_turns_whenever_patched(
    server: Server, conn: redis.StrictRedis, key: str, library: str, when: str
) -> None:
    patch = PATCH[library]
    before = {
        "first": [patch, MAKE],
        "before the mutex": ["import redis, redismutex", patch, MAKE],
        "after the mutex": [MAKE, patch],
        "after its use": [MAKE, USE, patch],
    }[when]
    script = "\n".join([*before, SPAWN[library], WORK])
    command = [sys.executable, "-c", script, str(server.port), key]
    ran = run_program(command)
    assert (ran.stdout, ran.returncode) == ("done\n", 0), ran.stderr
    assert leftovers(conn, key) == []


@pytest.mark.parametrize("library", ["gevent", "eventlet"])
def test_greenlets_take_turns_where_threads_are_not_patched(
    server: Server, conn: redis.StrictRedis, key: str, library: str
) -> None:
    patch = PATCH[library].replace("patch_all()", "patch_all(thread=False)")
    patch = patch.replace("monkey_patch()", "monkey_patch(thread=False)")
    assert "thread=False" in patch
    script = "\n".join([patch, MAKE, SPAWN[library], WORK])
    command = [sys.executable, "-c", script, str(server.port), key]
    ran = run_program(command)
    assert (ran.stdout, ran.returncode) == ("done\n", 0), ran.stderr
    assert leftovers(conn, key) == []


def test_a_url_is_refused_under_gevent_at_first_use(server: Server, key: str) -> None:
    """Every greenlet would stand still for as long as one waits, the holder too."""
    script = f"""
import sys
from redismutex import RedisMutex, MutexConfigError
early = RedisMutex(sys.argv[1])
{PATCH["gevent"]}
for work in (lambda: early.acquire_lock(sys.argv[2]), lambda: RedisMutex(sys.argv[1])):
    try:
        work()
    except MutexConfigError as error:
        assert "gevent" in str(error) and "client" in str(error), error
        print("refused", early.transport)
"""
    ran = run_script(script, server.url, key)
    assert ran.stdout == "refused native\n" * 2, ran.stderr


WEB = (
    LIMITS
    + """
import json, os, time, redis
from redismutex import RedisMutex, BlockTimeExceedError

conn = redis.StrictRedis(host="127.0.0.1", port=int(os.environ["PORT"]), db=1)
key = os.environ["KEY"]
mutex = RedisMutex(conn, **PATIENT)
# As an application does that looks something up while it is loaded.
with mutex.acquire_lock(key):
    pass

def application(environ, start_response):
    with mutex.acquire_lock(key):
        inside = conn.incr(key + ":inside")
        time.sleep(0.01)
        conn.decr(key + ":inside")
        answer = [os.getpid(), inside, mutex.key, mutex.transport]
    start_response("200 OK", [("Content-Type", "application/json")])
    return [json.dumps(answer).encode()]
"""
)


def fetch(url: str) -> Any:
    with urllib.request.urlopen(url, timeout=PATIENCE) as answer:
        return json.load(answer)


def answers(url: str) -> bool:
    try:
        return bool(fetch(url))
    except OSError:
        return False


def end(process: subprocess.Popen[Any]) -> None:
    process.send_signal(signal.SIGTERM)
    try:
        process.wait(PATIENCE)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
        raise


def test_gunicorn_with_gevent_and_preload_serves_all(
    server: Server, conn: redis.StrictRedis, key: str, tmp_path: Path
) -> None:
    (tmp_path / "web.py").write_text(WEB)
    port = free_port()
    options = ["-k", "gevent", "--preload", "-w", "2", "-b", f"127.0.0.1:{port}", "--graceful-timeout", "3"]
    command = [sys.executable, "-m", "gunicorn", *options, "web:application"]
    environment = {**os.environ, "PORT": str(server.port), "KEY": key}
    with subprocess.Popen(command, cwd=tmp_path, env=environment, stderr=subprocess.DEVNULL) as process:
        try:
            url = f"http://127.0.0.1:{port}/"
            eventually(lambda: answers(url))
            served: list[Any] = []

            def both_workers_serve() -> bool:
                """The second worker may start long after the first."""
                with ThreadPoolExecutor(30) as pool:
                    served.extend(pool.map(fetch, [url] * 60))
                return len({answer[0] for answer in served}) == 2

            eventually(both_workers_serve)
        finally:
            end(process)
    assert [answer[1:] for answer in served] == [[1, key, "client"]] * len(served)
    assert leftovers(conn, key) == []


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
        if conn.incr(key + ":inside") == 1 and mutex.transport == "client":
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
server = int(sys.argv[3])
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


def test_timeout_of_gevent_waits_for_no_silent_server(own_server: Callable[..., Server], key: str) -> None:
    server = own_server()
    script = PATCH["gevent"] + MAKE + TIMEOUT
    ended = run_script(script, str(server.port), key, str(server.process.pid))
    assert (ended.stdout, ended.stderr) == ("timeout\nlater\n", "")
    eventually(lambda: leftovers(server.client(), key) == [])
