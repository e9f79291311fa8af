"""Tasks with `mutex_unique_for`, which a worker and its senders both define."""

from __future__ import annotations

import os
import time
from types import SimpleNamespace

import celery

from redismutex.celery import MutexTask
from support.host import ROOT

#: The `tasks` of a `Worker`.
IN_WORKER = f"""
import sys
sys.path.append({str(ROOT / "python/tests")!r})
from support import celery_unique_tasks
celery_unique_tasks.define(app, conn, in_worker=True)
"""


def define(app, conn, in_worker=False):
    def job(self, key, value=None):
        """Returns the version that it has read. It stays in its body while `KEY:slow` exists."""
        version = int(conn.get(f"{key}:version") or 0)
        conn.rpush(f"{key}:runs", os.getpid())
        while conn.exists(f"{key}:slow"):
            time.sleep(0.01)
        if conn.delete(f"{key}:retry"):
            raise self.retry(countdown=0, queue=app.conf.task_default_queue)
        return version

    def task(name, **options):
        usual = {"base": MutexTask, "mutex_unique_for": 600, "mutex_key": lambda key, value=None: key}
        requeues = {"mutex_on_busy": "requeue", "default_retry_delay": 0.05}
        return app.task(name=name, bind=True, shared=False, lazy=False, **requeues, **{**usual, **options})(job)

    def note_requeue(state, args, **_):
        if state == "IGNORED":
            conn.incr(f"{args[0]}:requeues")

    if in_worker:
        celery.signals.task_postrun.connect(note_requeue, weak=False)
    return SimpleNamespace(
        job=task("job"),
        brief=task("brief", mutex_unique_for=0.3),
        keyless=task("keyless", mutex_key=lambda key: 1 / 0),
        limited=task("limited", time_limit=0.5, mutex_settings={"block_time": 600}),
        unknown=None if in_worker else task("unknown"),
        removed=task("removed", mutex_unique_for=None if in_worker else 600),
    )


def sender(broker, backend, lock_url, queue):
    app = celery.Celery("sender", broker=broker, backend=backend, set_as_current=False)
    app.conf.update(mutex_conn=lock_url, task_default_queue=queue)
    # A result unsubscribes when it is collected, which needs the server.
    app.backend.remove_pending_result = lambda result: result
    return app
