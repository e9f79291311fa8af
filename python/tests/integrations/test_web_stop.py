"""The manual's recipe that stops an agent from another process, in two processes of uvicorn."""

import contextlib

import pytest

from support.documents import example
from support.host import unix_only
from support.recipe_site import outcome, replaced, serve
from support.waiting import LONG_LEASE, SHORT_LEASE, eventually
from support.web_recipes import outage_handler

pytestmark = [unix_only, pytest.mark.usefixtures("no_dropped_guard")]

PAGE = "integrations/web.md"
RUNS, KEY = "/conversations/7/runs", "conversation:7"

# It sends nothing while it works, and its cleanup lasts until the test ends it.
AGENT = """\
    await emit("began\\n")
    try:
        while not (order := control.lpop("orders")):
            await asyncio.sleep(0.02)
        if order == b"fail":
            raise ValueError("the agent failed")
        await emit("finished\\n")
    finally:
        control.incr("cleanups")
        while control.exists("slow cleanup"):
            await asyncio.sleep(0.02)
"""


@pytest.fixture
def locks(own_server):
    return own_server()


@pytest.fixture
def workers(locks, quiet_server, tmp_path):
    """Starts two workers, whose agents take their orders from a server that stays up."""
    text = example(PAGE, "A stream in FastAPI") + example(PAGE, "Stopping a run from another process")
    text = replaced(text, '    await emit("Hello\\n")  # your code\n', AGENT)
    text = replaced(text, "redis://localhost:6379/1", locks.url)
    text += outage_handler("FastAPI")
    with contextlib.ExitStack() as stack:

        def start(lease):
            for name in ("first", "second"):
                (tmp_path / name).mkdir()
                program = f"PATIENT = dict(expiry={lease})\n{text}"
                yield stack.enter_context(serve(program, quiet_server, tmp_path / name))

        yield start


class Run:
    """A stream whose agent has begun."""

    def __init__(self, response):
        assert response.status == 200
        self.response = response
        self.fence = int(response.readline().removeprefix(b"run "))
        assert response.readline() == b"began\n"

    def stop_through(self, site):
        assert outcome(site.send(f"{RUNS}/{self.fence}/stop")) == 202


def begin(site):
    """Asks until the last run has ended, and any pause too."""

    def ask():
        with contextlib.ExitStack() as refused:
            client = refused.enter_context(contextlib.closing(site.send(RUNS)))
            response = refused.enter_context(client.getresponse())
            if response.status in (409, 503):
                return None
            refused.pop_all()
            return Run(response)

    return eventually(ask)


def has_seen_no_flag(locks):
    """Waits for three more looks at the flag, which a stopped run would not take."""

    def looks():
        return locks.admin().info("commandstats").get("cmdstat_exists", {}).get("calls", 0)

    before = looks()
    return eventually(lambda: looks() >= before + 3)


def test_stop_ends_only_its_run_and_lock_outlasts_agent(workers, locks):
    first, second = workers(LONG_LEASE)
    control = first.conn

    stopped = begin(first)
    control.set("slow cleanup", 1)
    stopped.stop_through(second)
    eventually(lambda: control.get("cleanups") == b"1")
    assert outcome(second.send(RUNS)) == 409
    control.delete("slow cleanup")
    assert stopped.response.read() == b"stopped\n"

    later = begin(second)
    stopped.stop_through(first)
    assert has_seen_no_flag(locks)
    second.resume()
    assert later.response.read() == b"finished\n"

    client = eventually(lambda: not locks.client().exists(KEY) and first.send(RUNS))
    first.resume("fail")
    assert outcome(client) == "broken"

    client = eventually(lambda: not locks.client().exists(KEY) and first.send(RUNS))
    abandoned = Run(client.getresponse())
    control.set("slow cleanup", 1)
    client.close()
    eventually(lambda: control.get("cleanups") == b"4")
    assert outcome(second.send(RUNS)) == 409
    control.delete("slow cleanup")
    assert begin(second).fence > abandoned.fence


@pytest.mark.timed
def test_run_can_be_stopped_after_restart_and_kill_and_stops_at_loss(workers, locks):
    first, second = workers(SHORT_LEASE)

    survivor = begin(first)
    assert outcome(second.send(RUNS)) == 409
    # The client of the flags has a connection from before the restart.
    assert outcome(second.send(f"{RUNS}/0/stop")) == 202
    locks.kill()
    assert outcome(second.send(f"{RUNS}/0/stop")) == 503
    locks.start()
    assert outcome(second.send(RUNS)) in (409, 503)
    eventually(lambda: locks.client().exists(KEY))
    assert not first.conn.exists("cleanups")
    survivor.stop_through(second)
    assert survivor.response.read() == b"stopped\n"

    eventually(lambda: not locks.client().exists(KEY))
    killed = begin(first)
    first.process.kill()
    first.process.wait()
    killed.stop_through(second)
    successor = begin(second)
    assert has_seen_no_flag(locks)
    assert second.conn.get("cleanups") == b"1"

    # The look at the flag hangs too, and must not delay the stop.
    locks.signal("SIGSTOP")
    assert successor.response.read() == b"lost\n"
    assert second.conn.get("cleanups") == b"2"
