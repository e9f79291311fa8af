"""The work of each program: a rival tries to take the lock, and the outcome goes into a file.

Only the cells' processes import this. A shell script runs it as `rival.py [SECONDS_TO_SLEEP]`.
"""

import asyncio
import os
import subprocess
import sys
import time

from support.waiting import PATIENCE

KEY = os.environ["KEY"]
URL = os.environ["URL"]
# A dropped guard is released in the background, so the rival waits. Each protected cell takes this
# long. If a busy machine delays the release further, the cell passes as protected.
WAIT_SECONDS = 1


def try_lock(key, wait):
    command = ["redismutex", "--url", URL, "run", "--quiet", "--wait", str(wait), key, "--", "true"]
    # With the variables of `run` or `hold`, the rival would count as a part of the holder's job.
    exit_code = subprocess.call(command, env={"PATH": os.environ["PATH"]})
    return {0: "free", 1: "held"}.get(exit_code, "failed")


def work(key=KEY):
    outcome = try_lock(key, WAIT_SECONDS)
    with open(os.environ["ATTEMPTS"], "a") as attempts:
        print(outcome, file=attempts)
    return "done"


async def awork(key=KEY):
    return await asyncio.to_thread(work, key)


def is_free():
    return try_lock(KEY, PATIENCE) == "free"


if __name__ == "__main__":
    # The sleep lets a lock that does not cover this step end first.
    time.sleep(float(sys.argv[1]) if sys.argv[1:] else 1)
    work()
