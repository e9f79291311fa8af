"""`mutex_unique_for` with a real worker. The senders' queue is unread until `site.deliver()`."""

from __future__ import annotations

import logging
import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import celery
import pytest
from celery.beat import Scheduler
from kombu.exceptions import OperationalError

from redismutex import MutexPausedError, RedisMutex
from support.celery_unique_tasks import IN_WORKER, define, sender
from support.celery_worker import Worker
from support.host import ROOT
from support.processes import run_program
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, Stopwatch, eventually

# A sender takes a second of silence for an outage.
pytestmark = [pytest.mark.timed, pytest.mark.usefixtures("no_dropped_guard")]


@pytest.fixture(scope="module")
def locks():
    server = Server()
    yield server
    server.end()


@pytest.fixture(scope="module")
def worker(server, locks, tmp_path_factory):
    with Worker(tmp_path_factory.mktemp("celery"), IN_WORKER, server.port, locks.url, 2) as worker:
        yield worker


class Site:
    def __init__(self, worker, locks, conn, key):
        self.worker = worker
        self.conn = conn
        self.key = key
        self.queue = f"{key}:queue"
        broker = worker.app.conf.broker_url
        self.addresses = (broker, broker, locks.url, self.queue)
        self.app = sender(*self.addresses)
        self.tasks = define(self.app, conn)

    def waiting(self):
        return self.conn.llen(self.queue)

    def runs(self):
        return self.conn.llen(f"{self.key}:runs")

    def deliver(self):
        while message := self.conn.rpop(self.queue):
            # The routing key too, so that a requeued task returns to the worker.
            self.conn.lpush(self.worker.queue, message.replace(self.queue.encode(), self.worker.queue.encode()))

    def finish(self, *results):
        self.deliver()
        return [result.get(PATIENCE) for result in results]

    def start_slow_run(self):
        self.conn.set(f"{self.key}:slow", 1)
        result = self.tasks.job.delay(self.key)
        self.deliver()
        eventually(self.runs)
        return result

    def end_slow_run(self):
        self.conn.delete(f"{self.key}:slow")

    def run_sender(self, program):
        start = (
            f"import sys; sys.path.append({str(ROOT / 'python/tests')!r})\n"
            "from support.celery_unique_tasks import define, sender\n"
            f"app, key = sender(*{self.addresses!r}), {self.key!r}\n"
        )
        return run_program([sys.executable, "-c", start + program])


@pytest.fixture
def site(worker, locks, conn, key):
    site = Site(worker, locks, conn, key)
    yield site
    site.end_slow_run()
    site.app.close()


@pytest.fixture
def job(site):
    return site.tasks.job


def test_burst_sends_one_message(site, job, key, caplog):
    caplog.set_level(logging.INFO, "redismutex")
    results = [job.delay(key), job.delay(key, None), job.delay(key=key), job.s(key).delay()]
    results.append(job.apply_async([key], {}, None, None))
    assert site.waiting() == 1
    assert caplog.text.count(f"the equal task {results[0].id} is waiting") == 4
    assert site.finish(*results) == [0] * 5 and site.runs() == 1


def test_concurrent_senders_wait_for_the_confirmation(site, job, key, monkeypatch):
    monkeypatch.setattr("redismutex._frameworks.celery_unique._CONFIRMATION_WAIT_SECONDS", PATIENCE)
    with ThreadPoolExecutor(8) as pool:
        results = list(pool.map(lambda _: job.apply_async([key], ignore_result=True), range(40)))
    assert site.waiting() == 1
    assert all(result.get(PATIENCE) is None for result in results)


def test_beat_without_workers_sends_one_message(site, key):
    beat = Scheduler(site.app, lazy=True)
    entry = beat.add(name="often", task="job", schedule=1, args=[key])
    with beat.connection:
        results = [beat.apply_async(entry, producer=beat.producer) for _ in range(3)]
    assert site.waiting() == 1
    site.finish(*results)


@pytest.mark.usefixtures("without_results")
def test_calls_during_a_run_give_one_more_run_which_sees_the_last_change(site, job, conn, key):
    first = site.start_slow_run()
    second = job.delay(key)
    site.deliver()
    eventually(lambda: int(conn.get(f"{key}:requeues") or 0) >= 2)
    conn.set(f"{key}:version", 9)
    assert job.delay(key) == second
    site.end_slow_run()
    assert site.finish(first, second) == [0, 9] and site.runs() == 2
    assert job.delay(key) != second


def test_different_arguments_of_one_mutex_key_each_run(site, job, key):
    site.finish(job.delay(key, 1), job.delay(key, 2))
    assert site.runs() == 2


def test_call_is_sent_behind_one_with_another_delay_or_route(site, job, key):
    others = [{"countdown": 600}, {"queue": f"{key}:other"}, {"priority": 9}, {"headers": {"tenant": 1}}]
    ids = [job.apply_async([key], **options).id for options in others * 2]
    assert ids[:4] == ids[4:]
    urgent = job.delay(key)
    assert len({urgent.id, *ids}) == 5
    site.finish(urgent)


@pytest.mark.parametrize("options", [{}, {"countdown": 0.7}], ids=["backlog", "countdown"])
def test_long_wait_gives_one_more_copy_for_each_period(site, key, options):
    if options:
        site.app.conf.task_default_queue = site.worker.queue
    results = set()
    started = time.monotonic()
    eventually(lambda: results.add(site.tasks.brief.apply_async([key], **options)) or len(results) == 3)
    assert time.monotonic() - started >= 2 * 0.29
    assert site.tasks.brief.apply_async([key], **options) in results
    site.finish(*results)


NEVER_MERGED = {
    "chain": (2, lambda job, key: (job.si(key) | job.si(key)).delay()),
    "group": (2, lambda job, key: celery.group(job.si(key), job.si(key)).delay()),
    "chord": (3, lambda job, key: celery.chord([job.si(key), job.si(key)], job.si(key)).delay()),
    "link": (2, lambda job, key: job.apply_async([key], link=job.si(key))),
    "task_id": (1, lambda job, key: job.apply_async([key], None, key)),
    "expires": (1, lambda job, key: job.apply_async([key], expires=600)),
    "send_task": (1, lambda job, key: job.app.send_task("job", [key])),
    "eager": (1, lambda job, key: job.app.conf.update(task_always_eager=True) or job.delay(key)),
}


@pytest.mark.parametrize("name", NEVER_MERGED)
def test_call_is_never_merged_and_frees_no_marker(site, job, conn, key, name):
    runs, send = NEVER_MERGED[name]
    lost = job.delay(key)
    conn.delete(site.queue)
    send(job, key)
    site.deliver()
    eventually(lambda: site.runs() == runs)
    site.app.conf.task_always_eager = False
    assert job.delay(key) == lost


def test_retry_is_sent_and_frees_only_its_own_marker(site, job, conn, key):
    conn.set(f"{key}:retry", 1)
    first = site.start_slow_run()
    second = job.delay(key)
    site.end_slow_run()
    first.get(PATIENCE)
    assert site.runs() == 2 and job.delay(key) == second


def test_failed_publish_frees_the_marker(site, job, locks, own_server, key):
    broker = own_server()
    broker.kill()
    before = set(locks.client().keys("redismutex-queued:*"))
    # Kombu refuses the `socket_timeout` in `broker.url`.
    with site.app.connection(
        f"redis://{broker.host}:{broker.port}/1", transport_options={"max_retries": 0}
    ) as dead:
        with pytest.raises(OperationalError):
            job.apply_async([key], producer=site.app.amqp.Producer(dead, auto_declare=False))
    assert set(locks.client().keys("redismutex-queued:*")) <= before
    site.finish(job.delay(key))


KILLED_SENDER = """
import os, celery.signals
celery.signals.before_task_publish.connect(lambda **_: os._exit(9), weak=False)
define(app, None).job.delay(key)
"""


def test_call_is_sent_after_a_sender_was_killed(site, job, key):
    assert site.run_sender(KILLED_SENDER).returncode == 9
    site.finish(job.delay(key))


def test_call_is_sent_after_a_worker_was_killed_in_the_body(site, job, conn, locks, key):
    first = site.start_slow_run()
    os.kill(int(conn.lindex(f"{key}:runs", 0)), signal.SIGKILL)
    site.end_slow_run()
    second = job.delay(key)
    assert second != first
    locks.client().pexpire(key, 1)
    site.finish(second)


@pytest.mark.parametrize("fault", ["SIGKILL", "SIGSTOP"])
def test_calls_are_sent_while_the_lock_server_is_unavailable(site, job, own_server, key, fault, caplog):
    server = own_server()
    job.mutex_conn = server.url
    results = [job.delay(key)]
    server.signal(fault)
    with Stopwatch() as waited:
        results += [job.delay(key) for _ in range(3)]
    assert waited.seconds < 2.5
    assert caplog.text.count("its markers fail") == 1
    assert site.waiting() == 4
    site.finish(*results)


ON_COMMIT = """
from django.conf import settings
from django.db import transaction
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
job = define(app, None).job
for value in ("rolled back", "committed", "committed"):
    with transaction.atomic():
        job.delay_on_commit(key, value)
        transaction.set_rollback(value == "rolled back")
"""


def test_rollback_leaves_no_marker(site, job, key):
    assert site.run_sender(ON_COMMIT).returncode == 0
    assert site.waiting() == 1
    site.finish(job.delay(key, "rolled back"), job.delay(key, "committed"))
    assert site.runs() == 2


@pytest.fixture
def without_results(monkeypatch):
    """A sender that reads the task's result would hide a marker that the worker has left."""
    monkeypatch.setattr("redismutex._frameworks.celery_results.Results.has_ended", lambda *_: False)


@pytest.mark.usefixtures("without_results")
def test_discarding_a_revoked_task_frees_its_marker(site, job, key):
    revoked = job.delay(key)
    eventually(lambda: site.app.control.revoke(revoked.id, reply=True, limit=1))
    site.deliver()
    eventually(lambda: job.delay(key) != revoked)
    assert site.runs() == 0


@pytest.mark.parametrize("name", ["removed", "keyless"])
@pytest.mark.usefixtures("without_results")
def test_marker_is_freed_without_the_option_and_after_a_failure_before_the_lock(site, key, name):
    task = site.app.tasks[name]
    first = task.delay(key)
    assert task.delay(key) == first
    site.deliver()
    eventually(lambda: task.delay(key) != first)


@pytest.mark.parametrize("name", ["limited", "unknown"])
def test_call_is_sent_after_a_task_has_ended_without_freeing_its_marker(site, locks, key, name, monkeypatch):
    monkeypatch.setattr("redismutex._frameworks.celery_results._TIMEOUT_SECONDS", PATIENCE)
    locks.client().set(key, "another", ex=LONG_LEASE)
    task = site.app.tasks[name]
    first = task.delay(key)
    site.deliver()
    eventually(first.failed)
    second = task.delay(key)
    assert second != first and task.delay(key) == second
    assert site.waiting() == 1


def test_markers_work_in_a_failover_pause(site, job, locks, key):
    other = RedisMutex(locks.url, longest_lease=60)
    other.acquire("seen").release()
    locks.kill()
    locks.start()
    with pytest.raises(MutexPausedError):
        other.acquire("free", block_time=0.5)
    first = job.delay(key)
    assert job.delay(key) == first
    assert run_program(["redismutex", "pause", "--end", "--yes", "--url", locks.url]).returncode == 0
    site.finish(first)
