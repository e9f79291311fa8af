"""The example "N a second" of docs/integrations/celery.md in three worker processes, of which one is
killed, and the recipes beside an unrelated task. `cargo xtask slow frameworks` has 200 and 150 tasks."""

import collections
import json
import os
import signal
import time

import pytest

from redismutex import RedisMutex
from support.celery_worker import Worker
from support.documents import example
from support.locks import queued, requests
from support.waiting import LONG_LEASE, eventually

pytestmark = pytest.mark.usefixtures("no_dropped_guard")

TASKS = int(os.environ.get("REDISMUTEX_TEST_JOBS", "12"))
KILLED = TASKS // 3
# These use all their retries. The first has been requeued before.
FAILING = range(0, TASKS, 50)

# Follows the example in every worker.
COMMON = """
from redismutex import RedisMutex

app.conf.update(task_default_queue=queue)
observer = RedisMutex(app.conf.mutex_conn)

def own_permit():
    # The newest, because `min_hold` may still keep the permit of an earlier attempt.
    holders = observer.holder("partner-api").holders
    return max((one for one in holders if call_partner.request.id in one.label), key=lambda one: one.fence)
"""

# Follows the example, and stands in for the partner.
PARTNER = f"""
import contextlib, json, types

app.conf.update(worker_lost_wait=0.5)
# A waiter that polled would make hundreds of requests.
# With `block_time`, as on a queue of their own.
call_partner.mutex_settings.update(delay=0.001, block_time=2)

@celery.signals.task_postrun.connect
def count(state, **_):
    conn.hincrby("states", state)

def urlopen(number, timeout):
    now, request = time.time(), call_partner.request
    permit = own_permit()
    conn.rpush("starts", json.dumps([number, request.retries, permit.fence, now]))
    if number == {KILLED} and conn.setnx("victim", "%d %s:%s" % (os.getpid(), *permit.value.split(":")[-2:])):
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


def recipe(heading, server):
    tasks = "queue = app.conf.task_default_queue\n" + example("integrations/celery.md", heading) + COMMON
    return tasks.replace("localhost:6379/0", "localhost:6379/1").replace(
        "localhost:6379", f"127.0.0.1:{server.port}"
    )


def test_five_tasks_a_second_with_a_kill(own_server, tmp_path):
    server = own_server()
    conn = server.client()
    tasks = recipe("N a second", server) + PARTNER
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


# Follows an example, and replaces only the functions that its body calls.
BACKLOG = """
import contextlib, types

def urlopen(*_, **__):
    now = time.time()
    conn.rpush("fences", own_permit().fence)
    conn.rpush("starts", now)
    return contextlib.nullcontext(types.SimpleNamespace(status=200))

def print(*_):
    conn.rpush("starts", time.time())
    time.sleep(0.2)

@app.task
def unrelated(sent):
    conn.rpush("waits", time.time() - sent)

@celery.signals.task_prerun.connect
def count(**_):
    conn.incr("deliveries")
"""


@pytest.mark.parametrize(("heading", "name"), [("N a second", "call_partner"), ("One at a time", "import_feed")])
def test_backlog_does_not_starve_an_unrelated_task(own_server, tmp_path, record_property, heading, name):
    """The rate is asserted only at full size. `python/bench/frameworks.py` reports the waits."""
    server, backlog = own_server(), min(TASKS, 150)
    conn = server.client()
    with Worker(tmp_path, recipe(heading, server) + BACKLOG, server.port, server.url, processes=4) as worker:

        def wait_of_unrelated():
            worker.send("unrelated", time.time(), ignore_result=True)
            return float(eventually(lambda: conn.lpop("waits")))

        def send_backlog():
            for number in range(backlog):
                worker.send(name, number, ignore_result=True)

        wait_of_unrelated()
        if backlog < 150:
            key = "import" if name == "import_feed" else "partner-api"
            with RedisMutex(conn, expiry=LONG_LEASE).acquire(key):
                send_backlog()
                # A task that waits in its worker joins the lock's queue.
                eventually(lambda: queued(conn, key) or int(conn.get("deliveries")) > backlog)
                assert not queued(conn, key)
                wait_of_unrelated()
            eventually(lambda: conn.llen("starts"))
            return
        send_backlog()
        waits = []
        for started in range(0, backlog, 10):
            before = conn.llen("starts")
            waits.append(wait_of_unrelated())
            assert conn.llen("starts") - before < backlog / 2, "the unrelated task has not overtaken the backlog"
            eventually(lambda n=started: conn.llen("starts") >= n + 10)
    starts = sorted(map(float, conn.lrange("starts", 0, -1)))
    rate, gap = (backlog - 1) / (starts[-1] - starts[0]), smallest_gap(starts)
    print(
        f"Celery, {heading}: {backlog} tasks in {int(conn.get('deliveries'))} deliveries, {rate:.2f} a second; "
        f"six starts took at least {gap:.4f} s"
    )
    share = max(waits) / (starts[-1] - starts[0])
    record_property(
        f"Celery, {heading}: longest wait of an unrelated task",
        f"{max(waits):.2f} s, or {share:.2f} of the backlog's time",
    )
    assert len(starts) == backlog
    if name == "call_partner":
        # `min_hold` spaces the grants. A body that begins late after its grant shortens `gap`.
        by_server = smallest_gap(map(int, conn.lrange("fences", 0, -1))) / 1e6
        print(f"six grants took at least {by_server:.4f} s")
        assert by_server >= 0.999
        assert rate > 4
