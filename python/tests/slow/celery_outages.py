"""The manual's Celery recipes in a real worker, whose lock server is down before the body, at its
release, or for longer than its lease. The broker stays up. No body may run twice."""

from __future__ import annotations

import time
from contextlib import ExitStack

import pytest

from support.celery_worker import Worker
from support.documents import example
from support.waiting import LONG_LEASE, SHORT_LEASE, eventually


def changed(text, old, new):
    assert old in text
    return text.replace(old, new)


ONE_AT_A_TIME = example("integrations/celery.md", "One at a time")
DECORATOR = example("integrations/celery.md", "A task of your own class")
AUTORETRY = "@app.task(autoretry_for=(OSError,), dont_autoretry_for=(LockLost,), "

# The text of each recipe, and the name and arguments of its task.
RECIPES = {
    "requeue": (ONE_AT_A_TIME, ["import_feed", 1]),
    "retry": (changed(ONE_AT_A_TIME, '"requeue"', '"retry", max_retries=None'), ["import_feed", 1]),
    "skip": (changed(ONE_AT_A_TIME, '"requeue"', '"skip"'), ["import_feed", 1]),
    "rate": (example("integrations/celery.md", "N a second"), ["call_partner", "unused"]),
    "unique": (example("integrations/celery.md", "At most one copy waits"), ["index", 1]),
    "decorator": (DECORATOR, ["cleanup"]),
    "autoretry": (changed(DECORATOR, "@app.task(", AUTORETRY), ["cleanup"]),
}

BEFORE_RECIPE = """
from redismutex import LockLost
queue = app.conf.task_default_queue
"""
AFTER_RECIPE = """
import contextlib, types
app.conf.task_default_queue = queue

def work(*_, **__):
    conn.incr("runs")
    while not conn.exists("finish"):
        time.sleep(0.01)
    return contextlib.nullcontext(types.SimpleNamespace(status=200))

print = urlopen = work

@app.task
def send(name, *args):
    app.tasks[f"tasks.{name}"].delay(*args)

@celery.signals.task_postrun.connect
def note_ending(task, state, retval, **_):
    if task.name != send.name:
        conn.rpush("endings", "LOST" if isinstance(retval, LockLost) else state)
"""


class Site:
    def __init__(self, recipe, own_server, place, stack):
        self.recipe = recipe
        self.locks = own_server()
        self._broker = own_server()
        self._conn = self._broker.client()
        self._place = place
        self._stack = stack

    def send(self, lease):
        text, call = RECIPES[self.recipe]
        url = f"redis://127.0.0.1:{self.locks.port}/1?expiry={lease}"
        text = changed(text, "redis://localhost:6379/0", f"redis://127.0.0.1:{self._broker.port}/1")
        text = changed(text, "redis://localhost:6379/1", url)
        worker = Worker(self._place, BEFORE_RECIPE + text + AFTER_RECIPE, self._broker.port, url, 1)
        # Through `delay` in the worker, because `send_task` would leave no marker.
        self._stack.enter_context(worker).send("send", *call)

    def let_body_finish(self):
        self._conn.set("finish", 1)

    def runs(self):
        return int(self._conn.get("runs") or 0)

    def endings(self):
        """How each delivery has ended. Another follows only IGNORED, REJECTED or RETRY."""
        return [state.decode() for state in self._conn.lrange("endings", 0, -1)]


@pytest.fixture(params=RECIPES)
def site(request, own_server, tmp_path):
    with ExitStack() as stack:
        yield Site(request.param, own_server, tmp_path, stack)


def test_outage_before_the_body_delays_its_only_run(site):
    site.locks.kill()
    site.let_body_finish()
    site.send(SHORT_LEASE)
    first, *_ = eventually(site.endings)
    assert first == ("RETRY" if site.recipe == "retry" else "IGNORED")
    assert site.runs() == 0
    site.locks.start()
    eventually(lambda: "SUCCESS" in site.endings())
    assert site.runs() == 1


@pytest.mark.parametrize("fault", ["SIGKILL", "SIGSTOP"])
def test_outage_at_the_release_is_a_success(site, fault):
    site.send(LONG_LEASE)
    eventually(site.runs)
    earlier = len(site.endings())
    site.locks.signal(fault)
    site.let_body_finish()
    assert eventually(lambda: site.endings()[earlier:]) == ["SUCCESS"]
    assert site.runs() == 1


def test_outage_beyond_the_lease_is_a_loss_that_is_not_retried(site):
    lease = 3
    site.send(lease)
    eventually(site.runs)
    earlier = len(site.endings())
    site.locks.kill()
    time.sleep(lease)
    site.let_body_finish()
    assert eventually(lambda: site.endings()[earlier:]) == ["LOST"]
    assert site.runs() == 1
