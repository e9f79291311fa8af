"""Several interpreters in one process, as mod_wsgi has them for several applications."""

from __future__ import annotations

import sys

import pytest

from support.processes import run_script
from support.servers import Server

SCRIPT = """
import sys
try:
    import _interpreters
    def begin(): return _interpreters.create("legacy")
    def run(interpreter, code):
        failed = _interpreters.exec(interpreter, code)
        assert failed is None, failed
    end = _interpreters.destroy
except ImportError:
    import _xxsubinterpreters
    def begin(): return _xxsubinterpreters.create(isolated=False)
    run, end = _xxsubinterpreters.run_string, _xxsubinterpreters.destroy

APPLICATION = '''
import redismutex
mutex = redismutex.RedisMutex({url!r}, blocking=False)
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
'''.format(url=sys.argv[1])

applications = [begin(), begin()]
for application in applications:
    run(application, APPLICATION)
exec(APPLICATION)
if sys.argv[2] == "destroyed":
    for application in applications:
        end(application)
print("ends", flush=True)
"""


@pytest.mark.skipif(sys.version_info < (3, 10), reason="its way to make interpreters is another")
@pytest.mark.parametrize("end", ["destroyed", "left"])
def test_errors_are_those_of_the_interpreter(server: Server, end: str) -> None:
    ran = run_script(SCRIPT, server.url, end)
    assert ran.stdout == "caught\n" * 3 + "ends\n", ran.stderr
    assert ran.returncode == 0, ran.stderr
