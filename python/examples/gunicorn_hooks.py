"""gunicorn's configuration for gunicorn_leader.py, whose head says how to run both.

The master reads this file. If it imported the application, new workers would inherit the old code
after a reload.
"""

import sys

APPLICATION = "gunicorn_leader"


def post_worker_init(worker: object) -> None:
    """gunicorn calls this in each worker once the application is loaded, also with `--preload`."""
    if APPLICATION in sys.modules:  # `--reload` goes on after a syntax error
        sys.modules[APPLICATION].start_tasks()


def worker_exit(server: object, worker: object) -> None:
    if APPLICATION in sys.modules:
        sys.modules[APPLICATION].stop_tasks()
