"""A Celery app whose tasks skip, retry or die under a lock."""

import os
import signal
import time
import celery
import redis
from redismutex.celery import MutexTask

URL = os.environ["TEST_URL"]
conn = redis.from_url(URL)
app = celery.Celery("jobs", broker=URL, backend=URL)
app.conf.update(mutex_conn=conn, broker_connection_retry_on_startup=True, worker_send_task_events=False)


@app.task(base=MutexTask, mutex_on_busy="skip")
def skip(name, waits=False):
    conn.rpush(name, "begins")
    while waits and conn.llen(name) < 2:
        time.sleep(0.02)
    return "done"


@app.task(
    base=MutexTask, mutex_on_busy="retry", mutex_key=lambda name: name, default_retry_delay=0.2, max_retries=99
)
def retry(name):
    return "done"


@app.task(
    bind=True,
    base=MutexTask,
    mutex_on_busy="skip",
    mutex_key=lambda name: f"{name}:lock",
    acks_late=True,
    reject_on_worker_lost=True,
)
def dies_once(self, name):
    if conn.rpush(name, self.request.id) == 1:
        # Only the lease of the dead worker is short.
        conn.pexpire(f"{name}:lock", 3000)
        os.kill(os.getpid(), signal.SIGKILL)
    return conn.lrange(name, 0, -1) == [self.request.id.encode()] * 2
