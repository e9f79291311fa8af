"""The Python client of an incident. It runs each line of standard input as a statement.

Its log and its errors go to standard error, and its progress to standard output.
"""

import logging
import os
import sys

import redismutex


def work() -> None:
    """Lasts until the test sends a line."""
    print("working", flush=True)
    sys.stdin.readline()


logging.basicConfig(format="%(levelname)s %(name)s: %(message)s")
urls = os.environ["REDISMUTEX_URL"].split()
names = {**vars(redismutex), "work": work, "URL": urls if len(urls) > 1 else urls[0]}
for statement in sys.stdin:
    try:
        exec(statement, names)
    except redismutex.MutexError as error:
        sys.stderr.write(f"{type(error).__name__}: {error}\n")
    print("done", flush=True)
