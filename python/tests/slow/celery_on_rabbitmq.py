"""`"requeue"` and `mutex_unique_for` on a private RabbitMQ with quorum queues and a topic exchange.
The gate does not collect this file: name it to pytest, with `rabbitmq-server` and `epmd` on the
`PATH`."""

import os
import signal
import socket
import subprocess

import pytest
from kombu import Exchange, Queue

from support.celery_unique_tasks import IN_WORKER, define, sender
from support.celery_worker import Worker
from support.processes import read_program
from support.servers import free_port
from support.waiting import LONG_LEASE, PATIENCE, eventually

TASKS = read_program("rabbitmq_tasks")
NAMES = ["requeue:0.2", "requeue:1", "retry:0.2", "retry:1"]


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    place, port = tmp_path_factory.mktemp("rabbitmq"), free_port()
    (place / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{port}\ndistribution.listener.interface = 127.0.0.1\n"
    )
    environment = {
        **os.environ,
        "HOME": str(place),
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(free_port()),
        "RABBITMQ_NODENAME": "redismutex@localhost",
        "RABBITMQ_DIST_PORT": str(free_port()),
        "RABBITMQ_CONFIG_FILE": str(place / "rabbitmq.conf"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(place / "plugins"),
        "RABBITMQ_MNESIA_BASE": str(place / "data"),
        "RABBITMQ_LOG_BASE": str(place),
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
    }

    def listens(port):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", int(port))) == 0

    started = []
    try:
        # RabbitMQ would start epmd as a daemon, which outlives it.
        for program, ready in [("epmd", environment["ERL_EPMD_PORT"]), ("rabbitmq-server", port)]:
            started.append(subprocess.Popen([program], env=environment, cwd=place, start_new_session=True))
            eventually(lambda ready=ready: started[-1].poll() is not None or listens(ready), 2 * PATIENCE)
            assert started[-1].poll() is None, f"{program} has exited"
        yield f"amqp://127.0.0.1:{port}"
    finally:
        for process in reversed(started):
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


@pytest.fixture(scope="module")
def worker(server, broker, tmp_path_factory):
    conn, tasks = server.client(), f"BROKER = {broker!r}\n{TASKS}{IN_WORKER}"
    for name in NAMES:
        conn.set(name, "another client", ex=10 * LONG_LEASE)
    with Worker(tmp_path_factory.mktemp("celery"), tasks, server.port, server.url, processes=1) as worker:
        eventually(lambda: conn.get("sent"))
        yield worker


@pytest.mark.parametrize("name", NAMES)
def test_task_returns_to_its_queue_and_runs(worker, conn, name):
    eventually(lambda: conn.llen(f"{name}:deliveries") >= 3)
    assert conn.lrange(f"{name}:deliveries", 0, 2) == [b"gpu hidden"] * 3
    conn.delete(name)
    eventually(lambda: conn.llen(f"{name}:ended") == 1)


def test_equal_calls_share_a_task_through_its_requeues(worker, broker, server, conn, key):
    with sender(broker, worker.app.conf.result_backend, server.url, "default") as app:
        quorum = {"x-queue-type": "quorum"}
        app.conf.task_queues = [Queue("default", Exchange("tasks", "topic"), "default", queue_arguments=quorum)]
        job = define(app, conn).job
        conn.set(key, "another client")
        first = job.delay(key)
        eventually(lambda: conn.llen(f"{key}:deliveries") >= 3)
        assert job.delay(key) == first
        conn.delete(key)
        first.get(PATIENCE)
        job.delay(key).get(PATIENCE)
        assert conn.llen(f"{key}:runs") == 2
