"""Programs that import the package inside `mock.patch.dict(sys.modules)`, which then drops it."""

from __future__ import annotations

import pytest

from support.marks import slow_except
from support.processes import read_program, run_script
from support.waiting import LIMITS

APPLICATION = read_program("dropped_application")

PROGRAM = LIMITS + read_program("dropped_modules")
HISTORIES = [
    "dropped",
    "dropped with its client",
    "used, then dropped",
    "imported again",
    "dropped twice",
    "errors reloaded",
]


@pytest.mark.parametrize("history", slow_except(HISTORIES, "dropped"))
def test_errors_are_caught_as_after_a_plain_import(server, key, transport, history, tmp_path):
    ran = run_script(PROGRAM, server.url, key, transport, history, str(tmp_path / "none"), APPLICATION)
    assert ran.stdout == "done\n", ran.stderr


OTHER_CLASSES = {
    # RPyC makes this class for an error that it has received from another process.
    "poses as theirs": 'type("ConnectionError", (redis.ConnectionError,), {"__module__": "redis.exceptions"})',
    "has no module": """eval("type('Generated', (Exception,), {})", {})""",
}


@pytest.mark.parametrize("other", OTHER_CLASSES)
def test_search_for_the_errors_of_clients_skips_other_classes(tmp_path, other):
    program = f"""
import sys, redis, redismutex
other = {OTHER_CLASSES[other]}
try:
    redismutex.RedisMutex("redis+unix://" + sys.argv[1], block_time=0).acquire("key")
except redis.ConnectionError as error:
    print(isinstance(error, redismutex.MutexUnavailableError), isinstance(error, other))
"""
    ended = run_script(program, str(tmp_path / "none"))
    assert ended.stdout == "True False\n", ended.stderr
