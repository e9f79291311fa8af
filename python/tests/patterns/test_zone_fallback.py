"""Time zones on a system whose database is incomplete."""

import os
import subprocess
import sys

SCRIPT = """
import sys, redis, redismutex
mutex = redismutex.RedisMutex(redis.StrictRedis.from_url(sys.argv[1]))
with mutex.once(sys.argv[2], cron="@daily", tz="Asia/Calcutta") as turn:
    print(turn.due.time())
"""


def test_zone_that_the_system_lacks_has_the_built_in_rules(server, key, tmp_path):
    # The smallest TZif file: no transitions, and one type, which is UTC.
    (tmp_path / "Only").write_bytes(b"TZif" + bytes(32) + bytes([0, 0, 0, 1, 0, 0, 0, 4]) + bytes(6) + b"UTC\0")
    command = [sys.executable, "-c", SCRIPT, server.url, key]
    done = subprocess.run(command, env={**os.environ, "TZDIR": str(tmp_path)}, capture_output=True, text=True)
    assert done.stdout == "18:30:00\n", done.stderr
