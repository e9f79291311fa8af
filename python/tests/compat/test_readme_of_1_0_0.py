"""The examples and the nine claims in the README of redismutex 1.0.0 still hold, with threads,
greenlets, asyncio and forked workers."""

from __future__ import annotations

import json
import sys

import pytest
import redis

from support.host import unix_only
from support.locks import leftovers
from support.processes import read_program, run_program
from support.runtimes import PATCH, SPAWN
from support.servers import Server
from support.waiting import LIMITS

EXAMPLES = [
    """
import redis
from redismutex import RedisMutex

conn = redis.StrictRedis(host='localhost', port=6379, db=1)
mutex = RedisMutex(conn)
mutex_key = 'YOUR-MUTEX-KEY'

with mutex.acquire_lock(mutex_key):
    # your blocking code
    # goes here...
    print(mutex.key, mutex.value)
""",
    """
import redis
from redismutex import RedisMutex

conn = redis.StrictRedis(host='localhost', port=6379, db=1)
mutex = RedisMutex(conn, blocking=True, block_time=10, delay=0.5, expiry=12)
""",
    """
import redis
from redismutex.decorators import with_redismutex

conn = redis.StrictRedis(host='localhost', port=6379, db=1)
mutex_key = 'YOUR-MUTEX-KEY'

@with_redismutex(conn, mutex_key)
def foobar():
    # some resource
    # critical task...
    return 'foobar'
""",
    '''
from redismutex.decorators import with_redismutex

class view_with_mutex(with_redismutex):
    """Decorator to add mutex to a django view
    """
    def generate_key(self, *args, **kwargs):
        request = args[0]
        return str(request.user.id)
''',
    """
@view_with_mutex(conn)
def user_settings(request, **kwargs):
    # This would set automatically set the mutex key
    # as request.user.id
    return HttpResponse()
""",
]

BEHAVIOURS = LIMITS + read_program("readme_claims")
USE = "mutex.acquire_lock(key).release_lock()"
RUN = """
join([spawn(run_all, number) for number in range(4)])
print("done")
"""
SURROUNDINGS = {
    "threads": [BEHAVIOURS, USE],
    "gevent patched first": [PATCH["gevent"], BEHAVIOURS],
    "gevent patched later": [BEHAVIOURS, USE, PATCH["gevent"]],
    "eventlet patched first": [PATCH["eventlet"], BEHAVIOURS],
    "eventlet patched later": [BEHAVIOURS, USE, PATCH["eventlet"]],
    "asyncio": [BEHAVIOURS, USE],
    "uvloop": [BEHAVIOURS, USE],
    "prefork": [BEHAVIOURS, USE],
}


@pytest.mark.parametrize(
    "surroundings",
    [pytest.param(name, marks=[unix_only] if name in ("uvloop", "prefork") else []) for name in SURROUNDINGS],
)
def test_readme_holds_in_all_surroundings(
    server: Server, conn: redis.StrictRedis, key: str, surroundings: str
) -> None:
    script = "\n".join([*SURROUNDINGS[surroundings], SPAWN[surroundings.split()[0]], RUN])
    command = [sys.executable, "-c", script, str(server.port), key, json.dumps(EXAMPLES)]
    ran = run_program(command)
    assert (ran.stdout, ran.returncode) == ("done\n", 0), ran.stderr
    assert leftovers(conn, key) == []
