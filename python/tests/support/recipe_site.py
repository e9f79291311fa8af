"""Serves a recipe of the manual in a real web server, and lets a test stop its requests halfway."""

import contextlib
import http.client
import os
import re
import signal
import socket
import subprocess
import sys

from support.host import ROOT
from support.waiting import LIMITS, PATIENCE, eventually

# The garbage collector is off, because it would hide a lock that nothing releases.
PRELUDE = """
import asyncio, gc, sys, redis
gc.disable()
sys.path.append({tests!r})
control = redis.from_url({url!r})

def checkpoint():
    control.incr("runs")
    control.rpush("arrived", 1)
    order = control.blpop("orders")[1]
    if order == b"fail":
        raise ValueError("the work failed")
    return order
"""
#: The call with the settings of a recipe, unless its URL comes from the environment.
LOCK_ARGUMENTS = re.compile(r'(^mutex = \S*RedisMutex\(".*?|cache_lock\(.*?)(?:, block_time=5)?\)', re.MULTILINE)
ASYNC_CHECKPOINT = "await asyncio.to_thread(checkpoint)"
UVICORN = f"uvicorn recipe:app --fd {{fd}} --timeout-keep-alive {PATIENCE}"
GUNICORN = "gunicorn recipe:app -b fd://{fd} -k gthread --threads 4 --timeout 0 --no-control-socket"


def replaced(text, old, new):
    assert old in text, f"the recipe has changed, and lacks {old!r}"
    return text.replace(old, new)


class Site:
    def __init__(self, port, conn, process, cleanup):
        self.port, self.conn, self.process, self._cleanup = port, conn, process, cleanup

    def send(self, path):
        client = http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)
        self._cleanup.callback(client.close)
        client.request("POST", path)
        return client

    def begin(self, path):
        """Sends a request, and waits until it stands at its `checkpoint()`."""
        client = self.send(path)
        eventually(lambda: self.conn.lpop("arrived"))
        return client

    def resume(self, order="go"):
        self.conn.rpush("orders", order)


def outcome(client):
    """The status of the response, or "broken" if its body was cut off."""
    with contextlib.closing(client), client.getresponse() as response:
        try:
            response.read()
        except http.client.IncompleteRead:
            return "broken"
        return response.status


def _kill_group(process):
    # A test may have ended the server itself.
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)


@contextlib.contextmanager
def serve(text, server, place, command=UVICORN):
    text = text.replace("redis://localhost:6379/1", server.url)
    # `PATIENT` has an `expiry`, which would turn the recipe's renewal off.
    text = LOCK_ARGUMENTS.sub(r"\1, renew=True, **PATIENT)", text)
    prelude = PRELUDE.format(tests=str(ROOT / "python/tests"), url=server.url)
    (place / "recipe.py").write_text(LIMITS + prelude + text)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        port, fd = listener.getsockname()[1], listener.fileno()
        arguments = [sys.executable, "-m", *command.format(fd=fd).split(), "--log-level", "warning"]
        process = subprocess.Popen(arguments, cwd=place, pass_fds=[fd], start_new_session=True)
    with process, contextlib.ExitStack() as cleanup:
        cleanup.callback(_kill_group, process)
        yield Site(port, server.client(), process, cleanup)
