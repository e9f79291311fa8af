"""Writes decorated functions to standard output, as cloudpickle stores them: with their code.

`decorated-2.5.0.pickle` is its output with redismutex 2.5.0 on Python 3.11. Leave that as it is.
"""

import sys

import cloudpickle

from redismutex import with_redismutex


def blocking(task):
    return "ran"


async def awaited(task):
    return "ran"


stored = {}
for on_busy in ("raise", "skip", "retry", "requeue"):
    # Celery, which alone can requeue, has no async tasks.
    for function in (blocking,) if on_busy == "requeue" else (blocking, awaited):
        decorator = with_redismutex(None, "key", blocking=False, expiry=60, on_busy=on_busy)
        stored[function.__name__, on_busy] = decorator, decorator(function)
cloudpickle.dump(stored, sys.stdout.buffer)
