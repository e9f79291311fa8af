"""A Flask service under gunicorn in which one worker leads, and one runs a job each minute.

pip install flask gunicorn
export REDISMUTEX_URL=redis://localhost:6379/1
gunicorn --config gunicorn_hooks.py gunicorn_leader:app --workers 3
curl localhost:8000/health
"""

import logging
import os
import threading
from concurrent.futures import Future, ThreadPoolExecutor, wait
from datetime import datetime
from typing import Optional

from flask import Flask

from redismutex import Guard, RedisMutex

logging.basicConfig(level=logging.INFO, format="%(process)d %(levelname)s %(message)s")
log = logging.getLogger(__name__)

LEADER, JOB, PERIOD_SECONDS = "leader-outbox", "cleanup", 60
mutex = RedisMutex(os.environ["REDISMUTEX_URL"])
stop = threading.Event()
tasks: dict[str, Future[None]] = {}


def publish_batch(fence: Optional[int]) -> None:
    log.info("publishing with fence %s", fence)


def clean_up_batch(due: datetime) -> bool:
    """Returns whether there is more to do. Keep it short, because nothing can interrupt it."""
    log.info("cleaning up for %s", due)
    return False


def publish(guard: Guard) -> None:
    while not stop.is_set() and not guard.lost.wait(0.5):
        publish_batch(guard.fence)


def repeat_clean_up() -> None:
    """The cleanup must be safe to repeat: even a finished run is retried if an outage hides its end."""
    for turn in mutex.repeat(JOB, PERIOD_SECONDS, retries=2, stop=stop):
        try:
            with turn:
                while clean_up_batch(turn.due):
                    if turn.lost.is_set():
                        raise RuntimeError("the cleanup stopped, because its lock was lost")
                    if stop.is_set():  # the error leaves the rest of this run to another worker
                        raise RuntimeError("the cleanup stopped, because its worker is exiting")
        except Exception:
            log.exception("the cleanup has failed")


def start_tasks() -> None:
    """gunicorn_hooks.py calls this in each worker."""
    pool = ThreadPoolExecutor(2)
    tasks[LEADER] = pool.submit(lambda: mutex.lead(LEADER, publish, stop, retry_delay=2))
    tasks[JOB] = pool.submit(repeat_clean_up)


def stop_tasks() -> None:
    # With `--preload` the master may call this too, and must not pass a set event on to new
    # workers.
    if tasks:
        stop.set()
        # This waits for the release, so that another worker takes over at once.
        wait(tasks.values())


app = Flask(__name__)


@app.get("/health")
def health() -> tuple[dict[str, str], int]:
    """Fails if a task has ended. Trouble with the server is only named, because all workers have it."""
    ended = {key: f"ended: {task.exception()}" for key, task in tasks.items() if task.done()}
    return {key: str(mutex.wait_trouble(key) or "ok") for key in tasks} | ended, 503 if ended else 200
