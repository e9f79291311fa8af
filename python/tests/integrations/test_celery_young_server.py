"""A Celery task waits for a young server in the broker, where no time limit ends it."""

import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
from celery.exceptions import Ignore
from werkzeug.local import LocalProxy

from redismutex import RedisMutex, once, with_redismutex
from support.celery_calls import based, body, decorated, define, deliver
from support.celery_worker import Worker
from support.host import ROOT
from support.processes import read_program, run_script
from support.relay import Relay
from support.waiting import LIMITS, LONG_LEASE, PATIENCE, Stopwatch, eventually

TASKS = (
    LIMITS
    + """
app.conf.worker_max_tasks_per_child = 1

@app.task(base=MutexTask, mutex_settings={"expiry": LONG_LEASE}, time_limit=20, acks_late=True)
def counts(name):
    return conn.incr(name)
"""
)


class UptimeRelay(Relay):
    """Once it is told to, it shows the same uptime for ever, as some proxies do."""

    def __init__(self, port):
        super().__init__(port)
        self.stands_still = threading.Event()

    def _intercept(self, client, data, is_request):
        if is_request:
            return False
        if self.stands_still.is_set():
            data = re.sub(rb"(?<=uptime_in_seconds:)\d+", lambda digits: b"0" * len(digits[0]), data)
        client.sendall(data)
        return True


@pytest.fixture
def restarted(own_server):
    """A server that has loaded data, and so is young for a whole lease."""
    server = own_server()
    with server.client() as conn:
        conn.set("data", 1)
        conn.save()
    server.kill()
    server.start()
    return server


def outcome(task):
    """The result of a delivery, or the retry count of its requeue and whether that is delayed."""
    with mock.patch.object(task, "apply_async") as send:
        result = deliver(task, task.name)
    return (
        (send.call_args.kwargs["retries"], send.call_args.kwargs["countdown"] > 0) if result is Ignore else result
    )


def test_new_process_requeues_its_task_unless_the_uptime_stands_still(server, restarted, tmp_path, key):
    with UptimeRelay(restarted.port) as relay:
        url = f"{relay.url}?socket_timeout={PATIENCE}"
        with Worker(tmp_path, TASKS, server.port, url, processes=1) as worker:
            result = worker.send("counts", key)
            eventually(lambda: "requeued" in worker.log() or result.ready())
            assert not result.ready(), result.result
            relay.stands_still.set()
            assert worker.send("counts", f"{key}:next").get(timeout=PATIENCE) == 1


def test_each_kind_of_task_is_requeued_and_uses_up_no_retry(restarted, caplog):
    url = restarted.url
    tasks = {
        f"{kind.__name__}, {on_busy}": kind(url, f"{kind.__name__}:{on_busy}", body, on_busy=on_busy, bind=True)
        for kind in (based, decorated)
        for on_busy in ("raise", "skip", "retry", "requeue")
    }
    tasks["share"] = based(url, "share", body, {"limit": 2})
    tasks["waiting"] = decorated(url, "waiting", body, {"block_time": PATIENCE}, on_busy="raise")
    tasks["several"] = define(with_redismutex(url, keys=["a", "b"], expiry=LONG_LEASE)(body))
    tasks["once"] = define(once(url, "once", every=3600, expiry=LONG_LEASE)(body))
    with ThreadPoolExecutor(len(tasks)) as pool:
        outcomes = dict(zip(tasks, pool.map(outcome, tasks.values())))
    assert outcomes == dict.fromkeys(tasks, (0, True))
    assert re.search('requeued .* "once": .* the server has just started', caplog.text)


@pytest.mark.timed
@pytest.mark.parametrize("kind", [based, decorated])
def test_task_is_requeued_before_a_short_time_limit(restarted, key, kind):
    task = kind(restarted.url, key, body, time_limit=1)
    with Stopwatch() as watch:
        assert outcome(task) == (0, True)
    assert watch.seconds < 3


@pytest.mark.timed
def test_task_runs_at_its_first_delivery_to_a_new_local_server(own_server, key):
    assert outcome(based(own_server(young=True).url, key, body, time_limit=20)) == "done"


@pytest.mark.timed
def test_finished_task_does_not_wait_to_write_its_marker(restarted, key):
    """The marker outlasts the lease, so the server is still young for it."""
    task = based(restarted.url, key, body, {"expiry": 5, "min_hold": 5})
    # The connection stays open, so the task shares what this call has learned.
    mutex = RedisMutex(restarted.url, expiry=5)
    mutex.acquire("first").release()
    began = time.monotonic()
    assert outcome(task) == "done"
    assert time.monotonic() - began < 2
    assert restarted.client().keys("redismutex-finished*")


def test_task_of_a_proxied_client_is_requeued(restarted, key):
    with restarted.client() as conn:
        assert outcome(based(LocalProxy(lambda: conn), key, body, time_limit=1)) == (0, True)


@pytest.mark.parametrize("kind", [based, decorated])
def test_task_on_the_client_transport_is_requeued(restarted, key, kind):
    with restarted.client() as conn:
        assert outcome(kind(conn, key, body, {"transport": "client"}, time_limit=1)) == (0, True)


@pytest.mark.parametrize("patch", ["patch_time", "patch_all"])
def test_task_in_a_greenlet_is_requeued(restarted, patch):
    script = f"from gevent import monkey; monkey.{patch}()\n{read_program('greenlet_task')}"
    ran = run_script(script, restarted.url, cwd=ROOT / "python/tests")
    assert ran.stdout == "requeued 1\n", ran.stderr
