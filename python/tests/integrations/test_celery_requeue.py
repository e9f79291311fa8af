"""`"requeue"` and `min_hold` of Celery tasks: in a real worker, and called as a worker does."""

import contextlib
import json
import logging
import os
import shutil
import socket
import subprocess
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import celery
import pytest
import redis
from celery.exceptions import Ignore, Reject, Retry
from kombu import Exchange, Queue
from kombu.exceptions import OperationalError

from redismutex import (
    MutexError,
    MutexLockError,
    MutexPausedError,
    MutexUnavailableError,
    RedisMutex,
    with_redismutex,
)
from redismutex._mutex.blocking_inner import BlockingInner
from support.celery_calls import based, body, decorated, define, deliver
from support.celery_worker import Worker
from support.locks import pause, queued
from support.servers import free_port
from support.waiting import LIMITS, LONG_LEASE, PATIENCE, Stopwatch, eventually

HOUR = 3600
TASKS = (
    LIMITS
    + """
import json
from redismutex import with_redismutex

OPTIONS = dict(bind=True, default_retry_delay=0.05, max_retries=1, autoretry_for=(Exception,), acks_late=True)

@celery.signals.task_prerun.connect
def record(task, args, **_):
    request, info = task.request, task.request.delivery_info
    seen = [request.id, request.parent_id, request.retries, info["routing_key"], info["priority"]]
    conn.rpush(f"{args[0]}:deliveries", json.dumps([*seen, request.get("own")]))

def fails_once(self, name):
    if not self.request.retries:
        raise OSError
    return "done"

MUTEX = dict(base=MutexTask, mutex_key=lambda name: name, mutex_on_busy="requeue")
app.task(fails_once, name="tasks.based", **MUTEX, **OPTIONS)
locked = with_redismutex(conn, lambda _, name: name, blocking=False, on_busy="requeue", expiry=LONG_LEASE)
app.task(locked(fails_once), name="tasks.decorated", **OPTIONS)

@app.task
def wraps(result):
    return [result]
"""
)


@pytest.fixture(scope="module")
def worker(server, tmp_path_factory):
    with Worker(tmp_path_factory.mktemp("celery"), TASKS, server.port, server.url, processes=1) as worker:
        yield worker


@pytest.mark.parametrize("name", ["based", "decorated"])
def test_requeue_counts_no_retry_and_keeps_the_message(worker, conn, key, name):
    def signature(name, *args, **options):
        return worker.app.signature(f"tasks.{name}", args, queue=worker.queue, **options)

    conn.set(key, "another client", ex=LONG_LEASE)
    first, last = str(uuid.uuid4()), str(uuid.uuid4())
    busy = signature(name, key, task_id=first, priority=3, headers={"own": "header"})
    celery.chord([busy | signature("wraps")], signature("wraps", task_id=last), app=worker.app).apply_async()
    eventually(lambda: conn.llen(f"{key}:deliveries") > 3)
    seen = [json.loads(one) for one in conn.lrange(f"{key}:deliveries", 0, 3)]
    assert seen == [[first, None, 0, worker.queue, 3, "header"]] * 4
    conn.delete(key)
    assert json.loads(eventually(lambda: conn.get(f"celery-task-meta-{last}")))["result"] == [[["done"]]]


@pytest.fixture
def sent():
    """The headers of the messages that tasks send."""
    messages = []

    def record(headers, **_):
        messages.append(headers)

    celery.signals.before_task_publish.connect(record)
    yield messages
    celery.signals.before_task_publish.disconnect(record)


@pytest.mark.parametrize("kind", [based, decorated])
def test_eager_direct_and_nested_calls_raise(server, conn, key, sent, kind):
    def calls_itself():
        return task.run() if kind is decorated else task()

    def calls_another():
        return task()

    task = kind(server.url, key, calls_itself)
    with pytest.raises(MutexLockError):
        deliver(task, key)
    conn.set(key, "another client", ex=LONG_LEASE)
    for call in (task, lambda: task.apply().get(), lambda: deliver(define(calls_another), key)):
        with pytest.raises(MutexLockError):
            call()
    assert not sent


def test_decorator_refuses_to_requeue_a_coroutine(conn):
    async def job(): ...

    with pytest.raises(TypeError, match="Celery"):
        with_redismutex(conn, "a", on_busy="requeue")(job)


@pytest.mark.parametrize("kind", [based, decorated])
@pytest.mark.parametrize(("state", "least", "most"), [("busy", 2, 3), ("down", 2, 3), ("paused", 10, 61)])
def test_delay_has_jitter_and_outlasts_a_pause(own_server, key, caplog, kind, state, least, most):
    server = own_server()
    server.client().set(key, "another client", ex=LONG_LEASE)
    if state == "paused":
        pause(server)
    if state == "down":
        server.kill()
    task = kind(server.url, key if state == "busy" else "free", body, default_retry_delay=2)
    with mock.patch.object(task, "apply_async") as send, caplog.at_level(logging.INFO, "redismutex"):
        assert [deliver(task, key), deliver(task, key)] == [Ignore] * 2
    delays = {call.kwargs["countdown"] for call in send.call_args_list}
    assert len(delays) == 2 and all(least <= delay <= most for delay in delays)
    assert f"requeued {task.name}[{key}]" in caplog.text


@pytest.mark.parametrize(("state", "on_busy"), [("paused", "requeue"), ("down", "requeue"), ("down", "raise")])
def test_only_the_first_requeue_of_an_outage_is_a_warning(own_server, key, sent, caplog, state, on_busy):
    server = own_server()
    pause(server) if state == "paused" else server.kill()
    task = based(server.url, key, body, on_busy=on_busy)
    with caplog.at_level(logging.INFO, "redismutex"):
        assert [deliver(task, f"{key}:{number}") for number in range(3)] == [Ignore] * 3
    levels = [one.levelname for one in caplog.records if one.message.startswith("requeued")]
    assert levels == ["WARNING", "INFO", "INFO"]


@pytest.mark.parametrize("on_busy", ["raise", "skip"])
def test_outage_requeues_for_a_minute_and_then_fails(key, sent, on_busy):
    task = based(f"redis://127.0.0.1:{free_port()}", key, body, on_busy=on_busy)
    assert deliver(task, key) is Ignore
    header = sent[0]["redismutex_outage_since"]
    assert deliver(task, key, redismutex_outage_since=header) is Ignore
    assert [(one["redismutex_outage_since"], one["retries"]) for one in sent] == [(header, 0)] * 2
    tag, since = header.split()
    old = f"{tag} {float(since) - 60}"
    with pytest.raises(MutexUnavailableError):
        deliver(task, key, redismutex_outage_since=old)
    # A retry of the body has copied the header of an earlier outage.
    assert deliver(task, key, retries=1, redismutex_outage_since=old) is Ignore


def test_outage_of_the_broker_too_is_waited_out(key):
    task = based(f"redis://127.0.0.1:{free_port()}", key, body, on_busy="raise")
    with mock.patch.object(task, "apply_async", side_effect=[OperationalError, None]) as send:
        assert deliver(task, key) is Ignore
    assert send.call_count == 2


def test_wrong_password_is_no_outage(own_server, key, sent):
    task = based(own_server("--requirepass", "secret").url, key, body, on_busy="raise")
    with pytest.raises(MutexError):
        deliver(task, key)
    assert not sent


@pytest.mark.timed
@pytest.mark.parametrize("kind", [based, decorated])
@pytest.mark.parametrize(("min_hold", "least", "most"), [(200, 200 - PATIENCE, 201), (HOUR, 299, 300)])
def test_task_whose_permit_is_far_off_is_requeued_at_once_until_then(
    server, conn, key, transport, kind, min_hold, least, most
):
    settings = {"limit": 1, "min_hold": min_hold, "block_time": PATIENCE, "transport": transport}
    task = kind(conn, key, body, settings, default_retry_delay=1)
    assert deliver(task, key) == "done"
    with mock.patch.object(task, "apply_async") as send, Stopwatch() as watch:
        assert deliver(task, f"{key}:second") is Ignore
    assert watch.seconds < PATIENCE / 3 and least < send.call_args.kwargs["countdown"] <= most


@pytest.mark.parametrize("kind", [based, decorated])
def test_task_whose_permit_is_near_waits_in_the_worker(server, key, kind):
    task = kind(server.url, key, body, {"min_hold": 0.2, "block_time": PATIENCE})
    assert [deliver(task, key), deliver(task, f"{key}:second")] == ["done"] * 2


def delayed_by(seconds):
    """The prefix of the routing key with which RabbitMQ delays a message."""
    return ".".join(f"{seconds:028b}") + "."


def published(task, key, **request):
    """Delivers a task that is sent again, in an app with quorum queues. Returns that message."""
    topic, quorum = Exchange("tasks", "topic"), {"x-queue-type": "quorum"}
    queues = [Queue(name, topic, f"{name}.#", queue_arguments=quorum) for name in ("celery", "gpu")]
    for queue in [*queues, Queue("plain", Exchange("plain"), "plain")]:
        task.app.amqp.queues.add(queue)
    transport = task.app.producer_pool.connections.connection.transport
    # Only the broker is a mock: Celery computes the route as it does for RabbitMQ.
    with mock.patch.object(transport, "driver_type", "amqp"), mock.patch("kombu.Producer.publish") as publish:
        with contextlib.suppress(Retry):
            deliver(task, key, **request)
    return publish.call_args.kwargs


@pytest.mark.parametrize("kind", [based, decorated])
@pytest.mark.parametrize("on_busy", ["requeue", "retry"])
class TestQuorumQueues:
    @pytest.mark.parametrize(
        ("delivered", "delay", "expected"),
        [
            (("tasks", "gpu.#"), 1, ("celery_delayed_27", delayed_by(1) + "gpu.#")),
            (("tasks", "gpu.big"), 0.1, ("celery_delayed_27", delayed_by(1) + "gpu.big")),
            (
                ("celery_delayed_delivery", delayed_by(5) + "gpu.#"),
                1.2,
                ("celery_delayed_27", delayed_by(2) + "gpu.#"),
            ),
            (("tasks", "gpu.#"), 0, ("tasks", "gpu.#")),
            (("plain", "plain"), 1, ("plain", "plain")),
            (("", "plain"), 1, ("", "plain")),
        ],
    )
    def test_route_is_kept_and_delay_rounded_up(self, server, conn, key, kind, on_busy, delivered, delay, expected):
        conn.set(key, "another client", ex=LONG_LEASE)
        task = kind(server.url, key, body, on_busy=on_busy, bind=True, default_retry_delay=delay)
        message = published(task, key, delivery_info=dict(zip(["exchange", "routing_key"], delivered)))
        assert (getattr(message["exchange"], "name", message["exchange"]), message["routing_key"]) == expected

    def test_last_second_of_a_pause_is_rounded_up(self, server, key, kind, on_busy):
        task = kind(server.url, key, body, on_busy=on_busy, bind=True)
        with mock.patch.object(BlockingInner, "call", side_effect=MutexPausedError("paused", key, 0.3)):
            assert published(task, key)["routing_key"] == delayed_by(1) + "celery.#"


@pytest.mark.parametrize("kind", [based, decorated])
@pytest.mark.parametrize("on_busy", ["requeue", "retry"])
def test_hidden_arguments_stay_hidden(server, conn, key, sent, kind, on_busy):
    conn.set(key, "another client", ex=LONG_LEASE)
    with contextlib.suppress(Retry):
        deliver(kind(server.url, key, body, on_busy=on_busy, bind=True), key, argsrepr="(*)", kwargsrepr="{*}")
    assert [(one["argsrepr"], one["kwargsrepr"]) for one in sent] == [("(*)", "{*}")]


@pytest.mark.parametrize(("acks_late", "error"), [(True, Reject), (False, OperationalError)])
def test_message_is_not_dropped_silently_if_the_broker_is_down(server, conn, key, acks_late, error):
    conn.set(key, "another client", ex=LONG_LEASE)
    task = based(server.url, key, body, acks_late=acks_late)
    with mock.patch.object(task, "apply_async", side_effect=OperationalError), pytest.raises(error) as caught:
        deliver(task, key)
    assert not acks_late or caught.value.requeue


def test_delivery_does_not_wait_for_its_sender_or_an_earlier_attempt(server, key, sent):
    def sends():
        with ThreadPoolExecutor() as pool:
            child = pool.submit(deliver, task, "child", parent_id=key)
            retry = pool.submit(deliver, task, key, retries=1)
            replacement = pool.submit(deliver, task, key, parent_id=key)
            return [one.result(PATIENCE) for one in (child, retry, replacement)]

    task = based(server.url, key, sends)
    assert deliver(task, key) == [Ignore] * 3
    assert len(sent) == 3


@pytest.mark.parametrize("settings", [{}, {"limit": 2}])
def test_requeued_delivery_is_ignored_if_a_duplicate_has_finished_since(server, conn, key, sent, settings):
    task = based(server.url, key, body, settings)

    def requeued():
        conn.set(key, "another client", ex=LONG_LEASE)
        assert deliver(task, key) is Ignore
        conn.delete(key)
        return sent.pop()

    one, other = requeued(), requeued()
    assert [deliver(task, key, **one), deliver(task, key, **other)] == ["done", Ignore]
    assert not sent
    # Its worker may have been killed before it had stored the result.
    assert deliver(task, key, **one, delivery_info={"redelivered": True}) == "done"
    # New work under a used id.
    assert deliver(task, key, **requeued()) == "done"


def test_duplicates_that_wait_behind_another_holder_run_once(server, conn, key):
    task = based(server.url, key, body, {"block_time": PATIENCE})
    with ThreadPoolExecutor() as pool, RedisMutex(conn, expiry=LONG_LEASE).acquire(key):
        both = [pool.submit(deliver, task, key) for _ in range(2)]
        eventually(lambda: queued(conn, key) == 2)
    assert {one.result() for one in both} == {"done", Ignore}


@pytest.mark.parametrize("limit", [None, 2])
def test_duplicate_is_ignored_at_once_while_min_hold_keeps_the_key(quiet_server, quiet_conn, key, sent, limit):
    task = based(quiet_server.url, key, body, {"limit": limit, "min_hold": HOUR})
    assert deliver(task, key) == "done"
    assert not quiet_conn.keys("redismutex-running*")
    (marker,) = quiet_conn.keys("redismutex-finished*")
    assert quiet_conn.pttl(marker) > quiet_conn.pttl(key) > HOUR * 500
    assert deliver(task, key) is Ignore
    assert not sent and RedisMutex(quiet_conn).holder(key).count == 1


def test_ignored_duplicate_does_not_use_up_a_start(server, conn, key, sent):
    task = based(server.url, key, body, {"min_hold": HOUR})
    conn.set(key, "another client", ex=LONG_LEASE)
    assert deliver(task, key) is Ignore
    conn.delete(key)
    assert deliver(task, key) == "done"
    # As at the end of `min_hold`.
    conn.delete(key)
    assert deliver(task, key, **sent.pop()) is Ignore
    assert not conn.exists(key)


@pytest.fixture
def proxied(own_server, tmp_path):
    """A server, and the port of its twemproxy, which reports an outage as an error reply."""
    if not shutil.which("nutcracker"):
        assert "CI" not in os.environ, "CI is set, but nutcracker is not installed"
        pytest.skip("nutcracker is not installed")
    server, port, config = own_server(), free_port(), tmp_path / "twemproxy.yml"
    config.write_text(
        f'locks:\n  listen: 127.0.0.1:{port}\n  hash_tag: "{{}}"\n  redis: true\n  timeout: 200\n'
        f"  servers:\n   - 127.0.0.1:{server.port}:1\n"
    )

    def listens():
        assert proxy.poll() is None, "twemproxy has exited"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    command = ["nutcracker", "-c", config, "-o", tmp_path / "log", "-a", "127.0.0.1", "-s", str(free_port())]
    with subprocess.Popen(command) as proxy:
        try:
            eventually(listens)
            yield server, port
        finally:
            proxy.kill()


@pytest.mark.timed
@pytest.mark.parametrize("state", ["stalled", "down"])
def test_requeue_loses_no_task_in_an_outage_that_a_proxy_reports(proxied, sent, transport, state, caplog):
    server, port = proxied
    # twemproxy closes a connection that sends HELLO or CLIENT SETINFO.
    client = redis.Redis("127.0.0.1", port, protocol=2, driver_info=None)
    task = based(client, "job", body, {"transport": transport, "expiry": 3})
    eventually(lambda: deliver(task, "before") == "done")
    sent.clear()
    server.signal("SIGSTOP") if state == "stalled" else server.kill()
    assert deliver(task, "during") is Ignore
    (message,) = sent
    assert any(one.levelname == "WARNING" and "requeued" in one.message for one in caplog.records)
    server.signal("SIGCONT") if state == "stalled" else server.start()
    eventually(lambda: deliver(task, "during", **message) == "done")


@pytest.mark.parametrize(
    ("on_busy", "settings"),
    [("requeue", {}), ("retry", {"prefix": "app:"}), ("skip", {"limit": 2}), ("requeue", {"min_hold": 5})],
    ids=str,
)
def test_duplicate_is_ignored_if_its_task_ends_in_a_full_pause(quiet_server, key, sent, on_busy, settings):
    started, may_end = threading.Semaphore(0), threading.Event()

    def waits():
        started.release()
        return may_end.wait(PATIENCE) and "done"

    def is_paused():
        with pytest.raises(MutexUnavailableError) as raised:
            task._mutex().acquire("free")
        return isinstance(raised.value, MutexPausedError)

    task = based(quiet_server.url, key, waits, {"longest_lease": LONG_LEASE, **settings}, on_busy=on_busy)
    with ThreadPoolExecutor() as pool:
        first = pool.submit(deliver, task, key)
        assert started.acquire(timeout=PATIENCE)
        quiet_server.client().save()
        quiet_server.kill()
        quiet_server.start()
        eventually(is_paused)
        duplicate = pool.submit(deliver, task, key)
        eventually(lambda: duplicate.done() or quiet_server.client().keys("redismutex:*:queue"))
        may_end.set()
    assert [first.result(), duplicate.result()] == ["done", Ignore]
    assert not sent and not started.acquire(blocking=False)
