"""The manual's recipe "At most one copy waits", from its own text, with a real worker."""

from __future__ import annotations

import os
import signal
from contextlib import contextmanager
from types import SimpleNamespace

import pytest
from kombu.exceptions import OperationalError

from redismutex import MutexPausedError
from support.celery_worker import Worker
from support.documents import example
from support.waiting import LONG_LEASE, eventually

pytestmark = [pytest.mark.timed, pytest.mark.usefixtures("no_dropped_guard")]

MARKER = "waiting:index:7"
# The broker's server has the product too. A task stays in its body while the key "slow" exists.
PRODUCT = """
def read_product(pk):
    version = conn.get("product")
    conn.rpush("read", version)
    while conn.exists("slow"):
        time.sleep(0.01)
    return version

@celery.signals.task_postrun.connect
def note_requeue(state, **_):
    if state == "IGNORED":
        conn.incr("requeued")

def write_to_index(version):
    conn.rpush("indexed", version)
"""


@pytest.fixture
def shop(own_server, tmp_path):
    broker, locks = own_server(patient=True), own_server(patient=True)
    data = broker.client()
    recipe = example("integrations/celery-recipes.md", "At most one copy waits")
    recipe = recipe.replace("localhost:6379/0", f"127.0.0.1:{broker.port}/1")
    recipe = recipe.replace("redis://localhost:6379/1", locks.url)
    names = {"__name__": "tasks"}
    # Celery would add a shared task to every later app of this process.
    private = recipe.replace("base=MutexTask,", "base=MutexTask, shared=False,")
    exec(private.replace('"tasks",', '"tasks", set_as_current=False,'), names)
    sent, delay = [], names["index"].delay
    names["index"].delay = lambda *args: sent.append(delay(*args))

    def change():
        data.incr("product")
        names["product_changed"](7)

    @contextmanager
    def worker():
        with Worker(tmp_path, recipe + PRODUCT, broker.port, locks.url, 2) as started:
            yield started

    def indexed():
        return [int(version) for version in data.lrange("indexed", 0, -1)]

    yield SimpleNamespace(**locals(), markers=locks.client())
    names["app"].close()


def expire_marker(shop):
    assert 0 < shop.markers.ttl(MARKER) <= 30
    shop.markers.pexpire(MARKER, 1)
    eventually(lambda: not shop.markers.exists(MARKER))


def test_ten_changes_send_two_tasks_and_the_last_is_seen(shop):
    shop.data.set("slow", 1)
    with shop.worker():
        shop.change()
        eventually(lambda: shop.data.exists("read"))
        for _ in range(9):
            shop.change()
        eventually(lambda: shop.data.exists("requeued"))
        assert shop.markers.exists(MARKER)
        shop.data.delete("slow")
        eventually(lambda: shop.indexed() == [1, 10])
    assert len(shop.sent) == 2 and not shop.markers.exists(MARKER)


def test_failed_send_frees_the_marker(shop):
    shop.broker.kill()
    with pytest.raises(OperationalError):
        shop.names["product_changed"](7)
    assert not shop.markers.exists(MARKER)
    shop.broker.start()
    with shop.worker():
        shop.change()
        eventually(lambda: shop.indexed() == [1])


def test_change_sends_again_when_the_marker_of_a_lost_message_has_expired(shop):
    shop.change()
    assert shop.data.delete("celery")
    shop.change()
    assert len(shop.sent) == 1
    expire_marker(shop)
    with shop.worker():
        shop.change()
        eventually(lambda: shop.indexed() == [3])


def test_change_sends_again_after_a_worker_is_killed(shop):
    shop.data.set("slow", 1)
    with shop.worker() as worker:
        shop.change()
        eventually(lambda: shop.data.exists("read"))
        shop.change()
        # The worker dies with one task in its body, and the waiting one in its memory.
        eventually(lambda: shop.data.exists("requeued"))
        os.killpg(worker.process.pid, signal.SIGKILL)
    shop.data.delete("slow", "celery")
    shop.change()
    assert len(shop.sent) == 2
    expire_marker(shop)
    shop.markers.pexpire("index:7", 1)
    with shop.worker():
        shop.change()
        eventually(lambda: shop.indexed() == [4])


def test_marker_survives_a_restart_with_data(shop):
    shop.change()
    shop.markers.save()
    shop.locks.kill()
    shop.change()
    assert len(shop.sent) == 2
    shop.locks.start()
    with shop.worker():
        eventually(lambda: shop.indexed() == [2, 2])
        assert not shop.markers.exists(MARKER)
        shop.change()
        eventually(lambda: shop.indexed() == [2, 2, 3])


@pytest.mark.timeout(4 * LONG_LEASE)
def test_change_is_sent_in_the_pause_after_an_empty_restart(shop):
    shop.change()
    shop.locks.kill()
    shop.locks.start()

    def is_paused():
        try:
            shop.names["markers"].try_acquire(8)
        except ConnectionError as error:
            return isinstance(error, MutexPausedError)

    eventually(is_paused)
    shop.change()
    assert len(shop.sent) == 2
    with shop.worker():
        eventually(lambda: shop.indexed() == [2, 2], 2 * LONG_LEASE)
