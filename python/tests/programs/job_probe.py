"""Watches a job queue's recipe inside its worker, through files in the working directory.

`runs` gets a line when the work starts, and the work lasts until `may_finish` exists. `endings` gets
a line for each call of the locked function: `returned`, or the name of its error."""

import asyncio
import inspect
import time
from contextlib import contextmanager
from pathlib import Path


def record(name, line):
    with open(name, "a") as file:
        print(line, file=file)


def work(*words):
    record("runs", " ".join(words))
    while not Path("may_finish").exists():
        time.sleep(0.01)


async def work_async(*words):
    """A blocked event loop would make Taskiq's worker time out on its broker, and exit."""
    await asyncio.to_thread(work, *words)


@contextmanager
def recording_the_ending():
    try:
        yield
    except Exception as error:
        record("endings", type(error).__name__)
        raise
    record("endings", "returned")


def watch(recipe):
    """Wraps the locked function in `recipe`, the globals of a recipe."""
    locked = recipe["build_report"]

    def call(day):
        with recording_the_ending():
            return locked(day)

    async def call_async(day):
        with recording_the_ending():
            return await locked(day)

    recipe["build_report"] = call_async if inspect.iscoroutinefunction(locked) else call
