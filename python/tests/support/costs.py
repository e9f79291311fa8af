"""Measures of work that do not depend on the machine's speed."""

import sys

#: Ten times the input may take this many times the work.
ABOUT_TENFOLD = 13


def python_calls(work):
    """How many Python functions this thread calls or resumes in `work`."""
    count = 0

    def record(frame, event, _):
        nonlocal count
        count += event == "call"

    before = sys.getprofile()
    sys.setprofile(record)
    try:
        work()
    finally:
        sys.setprofile(before)
    return count


def reads(conn):
    """How often the server has read from a socket, which is about once for each round trip."""
    return conn.info("stats")["total_reads_processed"]
