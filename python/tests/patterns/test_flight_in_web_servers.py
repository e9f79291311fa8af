"""Single flight in uvicorn and gunicorn, with four processes and default settings, under a steady
load of requests with deadlines. A fault strikes while the value is computed.

The gate asks only that the service recovers, because a stall makes any request miss its deadline.
`cargo xtask slow frameworks` goes on for longer, and every request after `RECOVERY_SECONDS` counts.

That limit is one lease and two computations (9.6 s). A request arrives every 0.1 s and has a
deadline of 2 s. The value takes 1.3 s to compute, and is kept for 3 s.
"""

from __future__ import annotations

import collections
import contextlib
import http.client
import json
import os
import signal
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple
from urllib.parse import urlencode

import pytest

from support.host import ROOT, unix_only
from support.locks import queued
from support.servers import free_port
from support.waiting import LONG_LEASE, PATIENCE, eventually
from support.web_app import COMPUTATION_SECONDS

pytestmark = unix_only

# For how long the requests that count arrive, after each fault.
LOAD_SECONDS = float(os.environ.get("REDISMUTEX_TEST_LOAD_SECONDS", "0"))
GAP_SECONDS, DEADLINE_SECONDS = 0.1, 2
DEFAULT_LEASE = 7
RECOVERY_SECONDS = DEFAULT_LEASE + 2 * COMPUTATION_SECONDS
WORKERS = 4
# Both servers would replace a worker that stalls. A thread waits on after its request's deadline.
SERVERS = {
    "uvicorn": f"--factory support.web_app:asynchronous --port {{port}} --timeout-worker-healthcheck {PATIENCE}",
    "gunicorn": "support.web_app:threaded() -b 127.0.0.1:{port} -k gthread --threads 200 "
    "--timeout 0 --no-control-socket",
}


class Reply(NamedTuple):
    sent_at: float
    seconds: float
    #: "served", "late", or the name of an error.
    outcome: str


class Service:
    def __init__(self, name, place, redis_url):
        self.name, self.place, self.port = name, place, free_port()
        command = [sys.executable, "-m", name, *SERVERS[name].format(port=self.port).split()]
        command += ["--workers", str(WORKERS), "--log-level", "warning"]
        path = os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(ROOT / "python/tests")]))
        environment = {**os.environ, "PYTHONPATH": path, "REDIS_URL": redis_url}
        self._process = subprocess.Popen(command, cwd=place, env=environment, start_new_session=True)
        self._clients = ThreadPoolExecutor(1000)

    def close(self):
        os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        self._clients.shutdown()

    def listens(self):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def recorded(self, name):
        """The process id and the seconds left in each line of one of `web_app`'s files."""
        file = self.place / name
        lines = file.read_text().splitlines() if file.exists() else []
        return [(int(worker), float(left)) for worker, left in map(str.split, lines)]

    def send(self, key, deadline=DEADLINE_SECONDS, **options):
        """Returns the future of a `Reply`."""
        return self._clients.submit(self._get, key, deadline, options)

    def begin_computation(self, key, **options):
        """Returns the id of a worker that computes until `fail_computation`."""
        self.send(key, deadline=None, **options)
        worker, _ = eventually(lambda: self.recorded(f"{key}.began"))[0]
        return worker

    def fail_computation(self, key):
        (self.place / f"{key}.fail").touch()

    def _get(self, key, deadline, options):
        sent_at = time.time()
        options = {**options, "deadline": sent_at + deadline if deadline else 0}
        query = urlencode({name: json.dumps(value) for name, value in options.items()})
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port)) as connection:
            try:
                connection.request("GET", f"/{key}?{query}")
                body = connection.getresponse().read().decode()
            except (OSError, http.client.HTTPException):
                body = "disconnected"
        seconds = time.time() - sent_at
        if body == key:
            return Reply(sent_at, seconds, "late" if deadline and seconds > deadline else "served")
        return Reply(sent_at, seconds, body)


class Load:
    """Requests for one key. The first one computes until a fault strikes, and the oldest of those
    that wait for it by then have too little time left to compute."""

    def __init__(self, service, key, **options):
        self._service, self._key, self._options, self._requests = service, key, options, []
        self._due = 0.0
        self.computing_worker = service.begin_computation(key, **options)
        self._run_until(time.time() + COMPUTATION_SECONDS)
        self._fault_at = time.time()

    def _send_next(self):
        now = time.monotonic()
        self._due = max(self._due + GAP_SECONDS, now)
        time.sleep(self._due - now)
        self._requests.append(self._service.send(self._key, **self._options))

    def _run_until(self, end):
        while time.time() < end:
            self._send_next()

    def run_until_served(self):
        """Goes on until ten requests in a row, all sent from now on, have been served."""
        first, until = len(self._requests), time.monotonic() + PATIENCE
        while True:
            outcomes = [request.result().outcome if request.done() else "" for request in self._requests[first:]]
            if any(outcomes[index : index + 10] == ["served"] * 10 for index in range(len(outcomes))):
                return
            assert time.monotonic() < until, f"no recovery: {collections.Counter(outcomes)}"
            self._send_next()

    def finish(self):
        """The full form: serves every request that arrives after the time for recovery."""
        if not LOAD_SECONDS:
            return
        self._run_until(self._fault_at + RECOVERY_SECONDS + LOAD_SECONDS)
        replies = [request.result(PATIENCE) for request in self._requests]
        missed = [reply.sent_at - self._fault_at for reply in replies if reply.outcome != "served"]
        counted = [reply.outcome for reply in replies if reply.sent_at > self._fault_at + RECOVERY_SECONDS]
        print(
            f"{self._service.name}, {self._key}: {counted.count('served')} of {len(counted)} requests served "
            f"from {RECOVERY_SECONDS:.1f} s after the fault; the last miss arrived at "
            f"{max(missed, default=float('nan')):+.1f} s; in all "
            f"{dict(collections.Counter(reply.outcome for reply in replies))} "
            f"and {len(self._service.recorded(f'{self._key}.began'))} computations"
        )
        assert set(counted) == {"served"}


def pass_over_the_oldest_waiter(service, server):
    """Under load, a service in which the oldest waiter computes may still recover by luck. Here
    nothing depends on time: the deadlines only tell the requests apart."""
    conn = server.client()
    service.begin_computation("order", expiry=LONG_LEASE)
    service.send("order", deadline=PATIENCE, expiry=LONG_LEASE)
    eventually(lambda: queued(conn, "order"))
    for count in range(3, 8):
        service.send("order", deadline=10 * PATIENCE, expiry=LONG_LEASE)
        eventually(lambda count=count: len(service.recorded("order.arrived")) == count)
    # A worker may still be connecting. Its callers share one entry in the queue.
    waiting_workers = {worker for worker, _ in service.recorded("order.arrived")[1:]}
    eventually(lambda: queued(conn, "order") >= len(waiting_workers))
    service.fail_computation("order")
    _, seconds_left = eventually(lambda: service.recorded("order.began")[1:])[0]
    assert seconds_left > PATIENCE, "the oldest waiter computes"


def fail_a_computation(service):
    load = Load(service, "failure")
    service.fail_computation("failure")
    load.run_until_served()
    load.finish()


def kill_the_computing_worker(service):
    load = Load(service, "kill")
    os.kill(load.computing_worker, signal.SIGKILL)
    patient = service.send("kill", deadline=PATIENCE)
    load.run_until_served()
    load.finish()
    # A request without haste outwaits the dead worker's lease, unless a stall uses up 5 s more.
    reply = patient.result(PATIENCE)
    assert reply.outcome != "BlockTimeExceedError" or reply.seconds >= DEFAULT_LEASE + 5, reply
    assert reply.outcome == "served" or not LOAD_SECONDS, reply


def restart_redis(service, server):
    load = Load(service, "restart", on_unavailable="compute")
    server.kill()
    service.fail_computation("restart")
    load.run_until_served()
    server.start()
    load.run_until_served()
    load.finish()
    if LOAD_SECONDS:
        # The restart's failover pause is over, and the workers take the lock and store again.
        assert server.client().exists("redismutex:{restart}:result")


@pytest.mark.parametrize("name", SERVERS)
def test_service_recovers_from_each_fault(name, own_server, tmp_path):
    server = own_server()
    with contextlib.closing(Service(name, tmp_path, server.url)) as service:
        eventually(lambda: len(service.recorded("workers")) >= WORKERS)
        eventually(service.listens)
        pass_over_the_oldest_waiter(service, server)
        fail_a_computation(service)
        kill_the_computing_worker(service)
        restart_redis(service, server)
