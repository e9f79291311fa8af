"""Catches our errors in two subinterpreters and in the main one."""

import sys
import warnings

try:
    import _interpreters

    def begin():
        return _interpreters.create("legacy")

    def run(interpreter, code):
        failed = _interpreters.exec(interpreter, code)
        assert failed is None, failed

    end = _interpreters.destroy
except ImportError:
    import _xxsubinterpreters

    def begin():
        return _xxsubinterpreters.create(isolated=False)

    run, end = _xxsubinterpreters.run_string, _xxsubinterpreters.destroy

APPLICATION = f"""
import redismutex
mutex = redismutex.RedisMutex({sys.argv[1]!r}, blocking=False)
try:
    with mutex.acquire("key") as guard:
        mutex.release_by_force("key")
        guard.release()
except redismutex.LockLost as lost:
    assert lost.key == "key"
try:
    redismutex.RedisMutex("redis://127.0.0.1:1/", block_time=0).acquire("key")
except redismutex.MutexUnavailableError:
    print("caught", flush=True)
"""

applications = [begin(), begin()]
for application in applications:
    run(application, APPLICATION)
exec(APPLICATION)
if sys.argv[2] == "destroyed":
    for application in applications:
        end(application)
else:
    warnings.filterwarnings("ignore", "remaining subinterpreters", RuntimeWarning)
print("ends", flush=True)
