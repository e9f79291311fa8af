"""A real Celery worker with prefork processes, a Redis broker and a queue of its own."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import uuid

import celery

HEADER = """
import os, signal, time
import celery, redis
from redismutex.celery import MutexTask

conn = redis.Redis(host="127.0.0.1", port={port}, db=1)
app = celery.Celery("tasks", broker={url!r}, backend={url!r})
app.conf.update(mutex_conn={lock_url!r}, task_default_queue={queue!r}, worker_lost_wait=0.5)
"""


class Worker:
    def __init__(self, place, tasks, port, lock_url, processes):
        url, self.queue = f"redis://127.0.0.1:{port}/1", uuid.uuid4().hex
        (place / "tasks.py").write_text(
            HEADER.format(port=port, url=url, lock_url=lock_url, queue=self.queue) + tasks
        )
        self.app = celery.Celery("client", broker=url, backend=url, set_as_current=False)
        self._log = place / "log"
        self._results = []
        command = [sys.executable, "-m", "celery", "-A", "tasks", "worker", "-c", str(processes)]
        command += ["--without-mingle", "--without-gossip", "--without-heartbeat"]
        with self._log.open("w") as log:
            self.process = subprocess.Popen(command, cwd=place, stdout=log, stderr=log, start_new_session=True)

    def send(self, name, *args, **options):
        result = self.app.send_task(f"tasks.{name}", args, queue=self.queue, **options)
        self._results.append(result)
        return result

    def log(self):
        return self._log.read_text()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        print(self.log()[-5000:])
        # A result unsubscribes when it is collected, which needs the server.
        for result in self._results:
            result.backend = None
        # So do the results of a chord, which `send` has not seen.
        self.app.backend.remove_pending_result = lambda result: result
        self.app.close()
