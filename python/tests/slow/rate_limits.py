"""The examples of a rate limit for FastAPI and for axum go through outages of their server.

It takes two minutes, so it is not in the gate. `python/bench/frameworks.py` reports how long the
requests take.

`cargo xtask slow frameworks --only rates` sends 40 requests a second to the examples `rate_limit.rs` and
`fastapi_rate_limit.py`. Their server is down for a minute, stalls for 10 s and restarts empty.
Every request must get 200 or 429. A request from the first half of an outage must be answered
before the outage and its pause end. The limit must apply again within 3 s of the server's return,
or of the end of the pause.
"""

import os
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.host import ROOT
from support.processes import end
from support.servers import free_port, listens
from support.waiting import PATIENCE, eventually

pytestmark = [pytest.mark.timed, pytest.mark.usefixtures("no_dropped_guard")]

SERVICES = {
    "FastAPI": [sys.executable, "-m", "uvicorn", "--log-level", "error", "fastapi_rate_limit:app", "--port"],
    "axum": [os.environ.get("REDISMUTEX_TEST_RATE_LIMIT", ROOT / "target/debug/examples/rate_limit")],
}
REQUESTS_PER_SECOND = 40
# The full pause after an empty restart is the default lease.
PAUSE = 7


def fetch(port):
    began = time.monotonic()
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/search", timeout=PATIENCE) as answer:
            status = answer.status
    except urllib.error.HTTPError as error:
        with error:
            status = error.code
            retry_after = error.headers["Retry-After"]
        assert status != 429 or int(retry_after) >= 1
    return began, time.monotonic() - began, status


@pytest.mark.parametrize("service", SERVICES)
def test_every_request_is_answered_and_the_limit_returns(own_server, record_property, service):
    server, port, is_over = own_server(patient=False), free_port(), threading.Event()

    def send(pool):
        sent = []
        while not is_over.wait(1 / REQUESTS_PER_SECOND):
            sent.append(pool.submit(fetch, port))
        return [one.result() for one in sent]

    def outage(begin, seconds, finish, pause):
        time.sleep(4)
        begin()
        down = time.monotonic()
        time.sleep(seconds)
        finish()
        back = time.monotonic() + pause
        time.sleep(pause + 4)
        return down, back

    environment = {**os.environ, "REDIS_URL": server.url}
    process = subprocess.Popen([*SERVICES[service], str(port)], cwd=ROOT / "python/examples", env=environment)
    with ThreadPoolExecutor(100) as pool:
        try:
            eventually(lambda: listens(port))
            replies = pool.submit(send, pool)
            outages = {
                "a minute down": outage(server.kill, 60, server.start, PAUSE),
                "a stall": outage(lambda: server.signal("SIGSTOP"), 10, lambda: server.signal("SIGCONT"), 0),
                "an empty restart": outage(server.kill, 0.2, server.start, PAUSE),
            }
        finally:
            is_over.set()
        replies = replies.result()
    end(process)
    assert {status for *_, status in replies} == {200, 429}
    for name, (down, back) in outages.items():
        slowest = max(took for began, took, _ in replies if down - 0.1 < began < back + 4)
        later = max(took for began, took, _ in replies if down + 1.5 < began < back + 4)
        limited = min(began for began, _, status in replies if began > down + 1.5 and status == 429) - back
        record_property(f"{service}, {name}: slowest request", f"{slowest:.2f} s; after 1.5 s, {later:.2f} s")
        record_property(f"{service}, {name}: return of the limit", f"{limited:.2f} s")
        # A request that waited for the server, or for the pause, would end after `back`.
        halfway = (down + back) / 2
        assert max(began + took for began, took, _ in replies if began < halfway) < back, name
        assert limited < 3, name
