"""`"requeue"` behind twemproxy, which reports the outage of its server as an error reply."""

import os
import shutil
import socket
import subprocess

import pytest
import redis
from celery.exceptions import Ignore

from conftest import eventually, free_port
from test_celery_requeue import based, body, deliver, sent  # noqa: F401


@pytest.fixture
def proxied(own_server, tmp_path):
    """A server, and the port of a twemproxy in front of it."""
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


@pytest.mark.parametrize("state", ["stalled", "down"])
def test_requeue_loses_no_task_in_an_outage_that_a_proxy_reports(proxied, sent, transport, state, caplog):  # noqa: F811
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
