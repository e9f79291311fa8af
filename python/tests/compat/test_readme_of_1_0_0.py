"""The examples and the nine claims in the README of redismutex 1.0.0 still hold, with threads,
greenlets, asyncio and forked workers."""

from __future__ import annotations

import json
import sys

import pytest
import redis

from support.host import unix_only
from support.locks import leftovers
from support.processes import run_program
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

# Each function is one sentence of the README; `conn` and `mutex` were made before anything was
# patched or forked.
BEHAVIOURS = (
    LIMITS
    + """
import json, sys, time, types, uuid, redis
from redismutex import RedisMutex
from redismutex.errors import BlockTimeExceedError, MutexLockError

port, key, examples = int(sys.argv[1]), sys.argv[2], json.loads(sys.argv[3])
conn = redis.StrictRedis(host="127.0.0.1", port=port, db=1)
mutex = RedisMutex(conn, delay=0.1, **PATIENT)

def raises(kind, work):
    try:
        work()
    except kind:
        return
    raise AssertionError(f"no {kind.__name__}")

def examples_run(own):
    said = []
    names = {"__name__": "example", "print": lambda *words: said.append(words), "HttpResponse": lambda: 200}
    for example in examples:
        exec(example.replace("6379", str(port)).replace("YOUR-MUTEX-KEY", own), names)
    assert names["foobar"]() == "foobar"
    request = types.SimpleNamespace(user=types.SimpleNamespace(id=own))
    assert names["user_settings"](request, page=1) == 200
    assert said[0][0] == own and uuid.UUID(said[0][1])

def key_and_value_are_known_inside_only(own):
    with mutex.acquire_lock(own):
        assert mutex.key == own and conn.get(own) == mutex.value.encode()
    assert (mutex.key, mutex.value) == (None, None)

def others_wait_until_it_is_unlocked(own):
    with mutex.acquire_lock(key):
        alone()
    assert mutex.key is None

def mutex_that_does_not_block_does_not_wait(own):
    with mutex.acquire_lock(own):
        raises(MutexLockError, lambda: RedisMutex(conn, blocking=False, expiry=LONG_LEASE).acquire_lock(own))

def longest_wait_is_block_time(own):
    conn.set(own, "somebody", ex=LONG_LEASE)
    begin = time.monotonic()
    raises(BlockTimeExceedError, lambda: RedisMutex(conn, block_time=1, delay=0.5, expiry=2).acquire_lock(own))
    assert time.monotonic() - begin >= 1
    conn.delete(own)

def delay_is_less_than_block_time(own):
    raises(ValueError, lambda: RedisMutex(conn, block_time=1, delay=2))

def expiry_is_greater_than_block_time(own):
    raises(ValueError, lambda: RedisMutex(conn, block_time=5, expiry=4))

def lock_that_nobody_releases_ends_with_expiry(own):
    dead = RedisMutex(conn, block_time=1, expiry=1)
    dead.acquire_lock(own, block_time=PATIENCE)
    dead.reset()
    with mutex.acquire_lock(own):
        assert mutex.key == own

def process_of_1_0_0_is_kept_out(own):
    value = str(uuid.uuid4())
    while not conn.set(key, value, nx=True, ex=LONG_LEASE):
        time.sleep(0.01)
    alone()
    assert conn.get(key) == value.encode()
    conn.delete(key)

def alone():
    assert conn.incr(key + ":inside") == 1
    time.sleep(0.01)
    conn.decr(key + ":inside")

def run_all(number):
    for work in (
        examples_run,
        key_and_value_are_known_inside_only,
        others_wait_until_it_is_unlocked,
        mutex_that_does_not_block_does_not_wait,
        longest_wait_is_block_time,
        delay_is_less_than_block_time,
        expiry_is_greater_than_block_time,
        lock_that_nobody_releases_ends_with_expiry,
        process_of_1_0_0_is_kept_out,
    ):
        work(f"{key}:{number}:{work.__name__}")
"""
)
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
