"""The markers of `mutex_unique_for` on each set-up, and beside the pause of other locks."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import ssl
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import celery
import pytest
import redis
from celery.exceptions import Ignore, SoftTimeLimitExceeded

from contract.setups import SETUPS
from redismutex import MutexConfigError, MutexPausedError, MutexUnavailableError, RedisMutex
from redismutex._frameworks.celery_results import Results
from redismutex._runtime.threads import Wakeup
from redismutex.celery import MutexTask
from support.host import unix_only
from support.processes import handling, read_program, run_script
from support.relay import Relay, spawn
from support.waiting import LONG_LEASE, PATIENCE, Stopwatch, eventually

pytestmark = pytest.mark.timed


@pytest.fixture(autouse=True)
def _patient_sender(monkeypatch):
    """A sender that is slow sends another copy, which is not the subject here."""
    for name in "_REPLY_TIMEOUT_SECONDS", "_UNCONFIRMED_SECONDS":
        monkeypatch.setattr(f"redismutex._frameworks.celery_unique.{name}", PATIENCE)


def unique_task(conn, results=None, **options):
    app = celery.Celery(broker="memory://", backend=results, set_as_current=False)
    app.conf.task_default_queue = uuid.uuid4().hex
    options = {"mutex_conn": conn, "mutex_unique_for": 600, "mutex_on_busy": "requeue", **options}
    return app.task(base=MutexTask, name=uuid.uuid4().hex, shared=False, lazy=False, **options)(job)


def job(value=None):
    return "ran"


def deliver(task):
    """Calls the task as a worker would, with the first message of its queue."""
    with task.app.connection() as broker:
        message = broker.default_channel.basic_get(task.app.conf.task_default_queue, no_ack=True)
    task.push_request(**message.headers, called_directly=False)
    try:
        return task()
    finally:
        task.pop_request()


def store_failures(client, task, task_ids):
    """Stores what a worker would for failed tasks, without a connection from the backend's pool."""
    for task_id in task_ids:
        client.set(task.backend.get_key_for_task(task_id), task.backend.encode({"status": "FAILURE"}))


@pytest.mark.parametrize("name", SETUPS)
def test_calls_are_merged_until_the_task_runs(name, own_server, request):
    setup = SETUPS[name](own_server, request, PATIENCE)
    for way in setup.ways:
        urls = setup.urls if name == "quorum" else setup.urls[0]
        settings = {"transport": "client" if way == "client transport" else "auto", "prefix": "app:"}
        task = unique_task(urls if way == "url" else setup.client(redis), mutex_settings=settings)
        first = task.delay()
        assert task.delay() == first, way
        assert deliver(task) == "ran"
        assert task.delay() != first, way


@pytest.mark.parametrize(
    "options",
    [{"mutex_on_busy": mode} for mode in ("raise", "skip", "retry")]
    + [{"mutex_unique_for": value} for value in (0, -1, True, "30", float("inf"))]
    + [{"expires": 60}, {"mutex_uniqe_for": 30}],
    ids=str,
)
def test_binding_refuses(server, options):
    with pytest.raises((MutexConfigError, TypeError), match="mutex_unique_for"):
        unique_task(server.url, **options)


def test_task_is_requeued_and_refunded_if_its_marker_cannot_be_freed(server, conn, key, monkeypatch):
    def fail(*_):
        raise MutexUnavailableError("the server has gone since the grant")

    task = unique_task(server.url, mutex_key=key, mutex_settings={"min_hold": 600})
    first = task.delay()
    with monkeypatch.context() as patch, pytest.raises(Ignore):
        patch.setattr(RedisMutex, "release_by_token", fail)
        deliver(task)
    assert not conn.exists(key) and task.delay() == first
    assert deliver(task) == "ran"
    assert task.delay() != first


def marker_key(task, conn):
    (key,) = (key for key in conn.keys(f"redismutex-queued:{task.name}:*") if key.count(b":") == 2)
    return key.decode()


def test_call_without_a_tenant_has_the_released_marker(server, conn):
    task = unique_task(server.url)
    task.apply_async([7], priority=3)
    assert marker_key(task, conn) == f"redismutex-queued:{task.name}:e2f0ab192ae32c30699bfb79ec6c9848"


DJANGO_SENDER = """
import sys
import celery
from django.conf import settings
from django.db import connection
from redismutex._frameworks import celery_unique
from redismutex.celery import MutexTask

celery_unique._REPLY_TIMEOUT_SECONDS = celery_unique._UNCONFIRMED_SECONDS = 45
app = celery.Celery(broker="memory://in-process")

@app.task(base=MutexTask, name=sys.argv[2], mutex_conn=sys.argv[1], mutex_unique_for=600, mutex_on_busy="requeue")
def job(value=None): ...

print(job.delay())
settings.configure(DATABASES={"default": {"ENGINE": "a.driver.that.this.sender.lacks"}})
print(job.delay())
settings.DATABASES["default"]["ENGINE"] = "django.db.backends.sqlite3"
print(job.delay())
for connection.schema_name in "aab":
    print(job.delay())
"""


def test_django_changes_the_marker_only_if_its_connection_has_a_schema(server):
    """slow/celery_tenants.py has the real django-tenants."""
    task = unique_task(server.url)
    plain = task.delay().id
    ended = run_script(DJANGO_SENDER, server.url, task.name)
    assert ended.returncode == 0, ended.stderr
    *without_tenant, a, a_again, b = ended.stdout.split()
    assert without_tenant == [plain] * 3
    assert a == a_again and len({plain, a, b}) == 3


EARLY_SENDER = """
import sys
import celery
from django.conf import settings
from django.db import connection
from redismutex._frameworks import celery_unique
from redismutex.celery import MutexTask

celery_unique._REPLY_TIMEOUT_SECONDS = celery_unique._UNCONFIRMED_SECONDS = 45
app = celery.Celery(broker="memory://in-process")

@app.task(base=MutexTask, name=sys.argv[2], mutex_conn=sys.argv[1], mutex_unique_for=600, mutex_on_busy="requeue")
def job(value=None): ...

sys.path.append(sys.argv[3])
settings.configure(DATABASES={"default": {"ENGINE": "backend"}})
print(job.delay())
"""


@pytest.mark.parametrize(
    "line",
    # The first is in the backend of django-tenants.
    ["from django.contrib.contenttypes.models import ContentType", "raise OSError('a library is missing')"],
    ids=["before django.setup", "broken driver"],
)
def test_call_has_no_tenant_if_the_database_backend_cannot_load(server, tmp_path, line):
    (tmp_path / "backend").mkdir()
    (tmp_path / "backend/base.py").write_text(line)
    task = unique_task(server.url)
    plain = task.delay().id
    ended = run_script(EARLY_SENDER, server.url, task.name, str(tmp_path))
    assert ended.stdout.split() == [plain], ended.stderr


@pytest.mark.parametrize("cause", ["busy", "time limit", "pause"])
def test_requeue_confirms_the_marker_again(quiet_server, quiet_conn, key, cause):
    task = unique_task(quiet_server.url, mutex_key=key, time_limit=0.1)
    if cause == "pause":
        other = RedisMutex(quiet_server.url, longest_lease=LONG_LEASE)
        other.acquire("seen").release()
        quiet_server.kill()
        quiet_server.start()
        with pytest.raises(MutexPausedError):
            other.acquire("free", block_time=0.5)
    first = task.delay()
    if cause != "pause":
        # A task waits in its worker for a holder that has its own label.
        label = f"{task.name}[{first.id}]" if cause == "time limit" else "another"
        RedisMutex(quiet_server.url, label=label, expiry=LONG_LEASE).acquire(key).leak()
    marker = marker_key(task, quiet_conn)
    quiet_conn.expire(marker, LONG_LEASE)
    with pytest.raises(Ignore):
        deliver(task)
    assert quiet_conn.ttl(marker) > LONG_LEASE
    assert task.delay() == first


def test_task_is_requeued_after_its_option_was_removed(server, conn, key):
    task = unique_task(server.url, mutex_key=key)
    task.delay()
    task.mutex_unique_for = None
    conn.set(key, "another", ex=LONG_LEASE)
    with pytest.raises(Ignore):
        deliver(task)


@pytest.mark.parametrize("fault", ["SIGKILL", "SIGSTOP"])
def test_calls_are_merged_promptly_while_the_result_backend_is_down(server, own_server, fault, caplog):
    results = own_server()
    task = unique_task(server.url, results.url, ignore_result=True)
    task.app.conf.update(result_backend_always_retry=True, redis_retry_on_timeout=True)
    first = task.delay()
    assert task.delay() == first
    results.signal(fault)
    with Stopwatch() as waited:
        assert {task.delay().id for _ in range(40)} == {first.id}
    assert waited.seconds < 5
    assert caplog.text.count("its result backend") == 1


def test_each_outage_of_the_result_backend_is_logged_with_its_end(server, quiet_server, monkeypatch, caplog):
    monkeypatch.setattr("redismutex._frameworks.celery_results._TIMEOUT_SECONDS", PATIENCE)
    monkeypatch.setattr("redismutex._frameworks.celery_results._SKIP_SECONDS", 0)
    task = unique_task(server.url, quiet_server.url, ignore_result=True)
    first = task.delay()
    for rule in ["-get", "+get"] * 2:
        quiet_server.client().execute_command("ACL", "SETUSER", "default", rule)
        assert task.delay() == task.delay() == first
    lines = [line for line in caplog.messages if "result backend" in line]
    assert ["can be read again" in line for line in lines] == [False, True] * 2


@pytest.mark.parametrize("limit", [SoftTimeLimitExceeded, TimeoutError])
def test_time_limit_of_a_sender_is_not_blamed_on_the_result_backend(
    server, quiet_server, limit, monkeypatch, caplog
):
    def raise_limit(signum, frame):
        raise limit("the time is up")

    def interrupt_the_read():
        eventually(lambda: any(b"celery-task-meta" in request for request in relay.requests))
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    monkeypatch.setattr("redismutex._frameworks.celery_results._TIMEOUT_SECONDS", PATIENCE)
    with Relay(quiet_server.port) as relay, handling(signal.SIGUSR1, raise_limit):
        task = unique_task(server.url, relay.url, ignore_result=True)
        first = task.delay()
        assert task.delay() == first
        relay.replies_pass.clear()
        relay.requests.clear()
        spawn(interrupt_the_read)
        with pytest.raises(limit, match="the time is up"):
            task.delay()
    assert "result backend" not in caplog.text


def test_more_threads_than_redis_max_connections_see_that_a_task_has_ended(
    server, quiet_server, monkeypatch, caplog
):
    monkeypatch.setattr("redismutex._frameworks.celery_results._TIMEOUT_SECONDS", PATIENCE)
    with Relay(quiet_server.port) as relay, ThreadPoolExecutor(6) as pool:
        task = unique_task(server.url, relay.url, ignore_result=True)
        task.app.conf.redis_max_connections = 4
        ended = [task.delay(value).id for value in range(6)]
        assert task.delay(0).id == ended[0]
        connected = quiet_server.client()
        store_failures(connected, task, ended)
        # No read ends before all connections are in use. One is open already.
        relay.replies_pass.clear()
        before = connected.info("stats")["total_connections_received"]
        calls = [pool.submit(task.delay, value) for value in range(6)]
        eventually(lambda: connected.info("stats")["total_connections_received"] >= before + 3)
        relay.replies_pass.set()
        assert {call.result().id for call in calls}.isdisjoint(ended)
        assert connected.info("stats")["total_connections_received"] == before + 3
    assert "result backend" not in caplog.text


@pytest.mark.parametrize(
    ("runtime", "limit"), [("threads", 0), ("gevent", 0), ("gevent", 10), ("gevent without threads", 10)]
)
def test_crowd_of_senders_stays_within_the_pool_and_does_not_poll(quiet_server, runtime, limit):
    done = run_script(read_program("unique_senders"), quiet_server.url, runtime, "150", str(limit))
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == {"ended": 150, "polls": 0}


def test_waiting_senders_give_up_as_soon_as_another_has_failed(server, quiet_server, monkeypatch):
    monkeypatch.setattr("redismutex._frameworks.celery_results._TIMEOUT_SECONDS", PATIENCE)
    with Relay(quiet_server.port) as relay, ThreadPoolExecutor(6) as pool:
        task = unique_task(server.url, relay.url, ignore_result=True)
        task.app.conf.redis_max_connections = 2
        results = Results(task)
        results.has_ended("id")
        relay.replies_pass.clear()
        calls = [pool.submit(results.has_ended, "id") for _ in range(6)]
        eventually(lambda: len(results._readers()._sleepers) == 4)
        monkeypatch.setattr(results._backend, "get_key_for_task", None)
        assert not results.has_ended("id")
        eventually(lambda: sum(call.done() for call in calls) == 4, PATIENCE / 2)
        relay.replies_pass.set()


def test_senders_take_turns_at_a_result_backend_with_tls(server, encrypted, monkeypatch, caplog):
    monkeypatch.setattr("redismutex._frameworks.celery_results._TIMEOUT_SECONDS", PATIENCE)
    task = unique_task(server.url, f"rediss://localhost:{encrypted.port}/1", ignore_result=True)
    tls = {"ssl_cert_reqs": ssl.CERT_REQUIRED, **encrypted.files()}
    task.app.conf.update(redis_backend_use_ssl=tls, redis_max_connections=1)
    ended = [task.delay(value).id for value in range(6)]
    assert task.delay(0).id == ended[0]
    with encrypted.client(**tls) as results:
        store_failures(results, task, ended)
    with ThreadPoolExecutor(6) as pool:
        assert {call.id for call in pool.map(task.delay, range(6))}.isdisjoint(ended)
    assert "result backend" not in caplog.text


@pytest.mark.parametrize("reads_end", [True, False])
def test_sender_waits_in_a_long_queue_only_while_reads_end(server, quiet_server, monkeypatch, caplog, reads_end):
    monkeypatch.setattr("redismutex._frameworks.celery_results._TIMEOUT_SECONDS", PATIENCE)
    task = unique_task(server.url, quiet_server.url, ignore_result=True)
    task.app.conf.redis_max_connections = 1
    store_failures(quiet_server.client(), task, ["id"])
    results = Results(task)
    limiter = results._readers()
    ahead = limiter._line
    ahead.extend(range(100))
    polls = []

    def let_one_timeout_pass(_, seconds):
        polls.append(seconds)
        assert len(polls) <= 100, "the sender would wait for ever"
        if reads_end:
            ahead.pop(0)
            limiter._work_ended_at = len(polls) * PATIENCE

    monkeypatch.setattr("redismutex._runtime.limiter.now", lambda: len(polls) * PATIENCE)
    monkeypatch.setattr(Wakeup, "wait", let_one_timeout_pass)
    assert results.has_ended("id") is reads_end
    assert ("redis_max_connections are in use" in caplog.text) is not reads_end


@unix_only
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_child_does_not_wait_for_the_reads_of_its_parent(server, quiet_server, monkeypatch):
    monkeypatch.setattr("redismutex._frameworks.celery_results._TIMEOUT_SECONDS", PATIENCE)
    with ThreadPoolExecutor(1) as pool, Relay(quiet_server.port) as relay:
        task = unique_task(server.url, relay.url, ignore_result=True)
        task.app.conf.redis_max_connections = 1
        store_failures(quiet_server.client(), task, ["id"])
        results = Results(task)
        assert results.has_ended("id")
        relay.replies_pass.clear()
        held = pool.submit(results.has_ended, "held")
        eventually(lambda: any(b"meta-held" in request for request in relay.requests))
        if not (child := os.fork()):
            try:
                signal.signal(signal.SIGALRM, signal.SIG_DFL)
                signal.alarm(PATIENCE)
                os._exit(0 if results.has_ended("id") else 1)
            finally:
                os._exit(2)
        relay.replies_pass.set()
        assert os.waitpid(child, 0)[1] == 0
        assert not held.result()


def test_other_result_backend_is_not_asked(server):
    task = unique_task(server.url, "cache+memory://")
    first = task.delay()
    task.backend.mark_as_done(first.id, None)
    assert task.delay() == first


def test_calls_are_sent_with_a_warning_if_they_cannot_be_compared(server, caplog):
    task = unique_task(server.url, serializer="pickle")
    assert task.delay({1}) != task.delay({1})
    assert caplog.text.count("are JSON") == 1


def test_calls_are_sent_with_a_warning_without_a_lock_server(caplog):
    task = unique_task(None)
    assert task.delay() != task.delay()
    assert "set mutex_conn" in caplog.text


def pause_seconds(server):
    """The length of the longest pause that `server` has recorded."""
    with server.client() as conn:
        records = [conn.get(name).split() for name in conn.keys("redismutex:*:era")]
    return max((int(record[1]) - int(record[2])) / 1e6 for record in records)


PRODUCTION = {"expiry": 15, "longest_lease": 15, "after_restart": "always_pause"}


@pytest.mark.parametrize(
    ("parameters", "keeps_data", "usual_pause"),
    [({}, True, 7), ({}, False, 7), (PRODUCTION, False, 15)],
    ids=["with data", "empty", "production"],
)
def test_markers_do_not_lengthen_the_pause_of_another_lock(own_server, parameters, keeps_data, usual_pause):
    server = own_server()
    url = server.url_with(**parameters)
    other = RedisMutex(url)

    def use_other():
        with contextlib.suppress(MutexPausedError):
            other.acquire("other", block_time=0.5).release()

    use_other()
    task = unique_task(url)
    assert task.delay("saved") == task.delay("saved")
    if keeps_data:
        server.client().save()
    assert task.delay("lost") == task.delay("lost")
    server.kill()
    server.start()
    eventually(lambda: task.delay("first") == task.delay("first"))
    use_other()
    assert task.delay("later") == task.delay("later")
    assert 0 < pause_seconds(server) < usual_pause + 1
