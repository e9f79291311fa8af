"""The example "N a second" of docs/celery.md in three worker processes, of which one is killed.
`cargo xtask frameworks` runs it with 200 tasks."""

import collections
import json
import os
import signal
import time

from celery_worker import Worker
from conftest import LONG_LEASE, eventually, requests
from redismutex import RedisMutex
from test_documents import example

TASKS = int(os.environ.get("REDISMUTEX_TEST_JOBS", "12"))
KILLED = TASKS // 3
# These use all their retries. The first has been requeued before.
FAILING = range(0, TASKS, 50)

# Follows the example, and stands in for the partner.
PARTNER = f"""
import contextlib, json, types
from redismutex import RedisMutex

app.conf.update(task_default_queue=queue, worker_lost_wait=0.5)
# A waiter that polled would make hundreds of requests.
call_partner.mutex_settings["delay"] = 0.001
observer = RedisMutex(app.conf.mutex_conn)

@celery.signals.task_postrun.connect
def count(state, **_):
    conn.hincrby("states", state)

def urlopen(number, timeout):
    now, request = time.time(), call_partner.request
    holders = observer.holder("partner-api").holders
    fence, token = max((one.fence, one.value) for one in holders if request.id in one.label)
    conn.rpush("starts", json.dumps([number, request.retries, fence, now]))
    if number == {KILLED} and conn.setnx("victim", "%d %s:%s" % (os.getpid(), *token.split(":")[-2:])):
        time.sleep(3600)
    if number in {FAILING} and request.retries < 3:
        raise OSError
    conn.rpush("ended", number)
    return contextlib.nullcontext(types.SimpleNamespace(status=200))
"""


def smallest_gap(times):
    """The shortest time in which six tasks started."""
    times = sorted(times)
    return min(later - earlier for earlier, later in zip(times, times[5:]))


def test_five_tasks_a_second_with_a_kill(own_server, tmp_path):
    server = own_server()
    conn = server.client()
    tasks = "queue = app.conf.task_default_queue\n" + example("celery.md", "N a second") + PARTNER
    tasks = tasks.replace("localhost:6379/0", "localhost:6379/1").replace(
        "localhost:6379", f"127.0.0.1:{server.port}"
    )
    with Worker(tmp_path, tasks, server.port, server.url, processes=3) as worker:
        # Three processes alone never wait for as long as `block_time`.
        with RedisMutex(conn, expiry=LONG_LEASE).acquire("partner-api"):
            for number in range(TASKS):
                worker.send("call_partner", number, ignore_result=True)
            eventually(lambda: int(conn.hget("states", "IGNORED") or 0) >= 3)
        begun = time.monotonic()
        for ended in range(1, TASKS + 1):
            if ended == KILLED:
                process, tag = eventually(lambda: conn.get("victim")).decode().split()
                os.kill(int(process), signal.SIGKILL)
                if TASKS < 100:
                    # The redelivery need not wait for 30 s.
                    assert conn.pexpire(f"redismutex-running:{tag}", 1000)
            eventually(lambda n=ended: conn.llen("ended") >= n)
        eventually(lambda: not conn.exists(worker.queue, "unacked"))
        seconds = time.monotonic() - begun
    numbers, retries, fences, clocks = zip(*map(json.loads, conn.lrange("starts", 0, -1)))
    states = {state.decode(): int(count) for state, count in conn.hgetall("states").items()}
    # A fence is the server's time of the grant in microseconds.
    by_server, scripts = smallest_gap(fences) / 1e6, requests(conn)
    print(
        f"Celery: {TASKS} tasks, {len(numbers)} starts in {seconds:.1f} s, deliveries {states}, {scripts} scripts; "
        f"six starts took at least {by_server:.4f} s by the server, {smallest_gap(clocks):.4f} s by the tasks"
    )
    assert by_server >= 0.999
    assert sorted(map(int, conn.lrange("ended", 0, -1))) == list(range(TASKS))
    attempts = collections.defaultdict(list)
    for number, retry in zip(numbers, retries):
        attempts[number].append(retry)
    expected = {number: [0, 1, 2, 3] if number in FAILING else [0] for number in range(TASKS)}
    expected[KILLED].insert(0, 0)
    assert attempts == expected
    # The redelivery looks at the killed worker's claim once a second.
    assert scripts < 20 * sum(states.values()) + 5 * seconds
