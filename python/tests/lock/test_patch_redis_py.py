"""`patch_redis_py`. It changes redis-py for a whole process, so each test of it runs in a child.
The real packages are in slow/packages.py."""

from __future__ import annotations

import subprocess
import sys
from subprocess import PIPE

import pytest
import redis.lock

import redismutex
from redismutex import MutexConfigError
from support.host import unix_only
from support.locks import pause
from support.processes import frozen, read_program, run_script
from support.servers import port_of
from support.waiting import LIMITS, PATIENCE

PRELUDE = f"""
import logging, sys
import redis, redismutex
from redismutex import patch_redis_py
{LIMITS}
URL, KEY = sys.argv[1:3]
conn = redis.from_url(URL)
logging.basicConfig(stream=sys.stdout, format="%(message)s")

def failover(lock):
    settings = lock._redismutex_mutex._mutex_inner.options.failover
    return {{name: value for name, value in settings.items() if value is not None}}

def is_plain(lock):
    return not isinstance(lock, (redismutex.Lock, redismutex.aio.Lock))

def works(lock):
    assert lock.acquire(blocking_timeout=PATIENCE) and lock.owned()
    lock.release()
    return True
"""
IGNORED = "patch_redis_py ignores a setting"


@pytest.fixture
def run(server, key):
    """Runs a script after `PRELUDE`, and returns its log."""

    def run(script, url=server.url, first=""):
        ended = run_script(frozen(first + PRELUDE) + script, url, key)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

    return run


@pytest.mark.parametrize("library", ["redis", "valkey"])
def test_clients_are_switched_but_not_pipelines(run, library):
    script = f"""
import asyncio, {library} as library, {library}.asyncio
from {library}.lock import Lock
from {library}.asyncio.lock import Lock as AsyncLock

conn = library.from_url(URL)
earlier = conn.lock(KEY, timeout=LONG_LEASE)
earlier.acquire()
patch_redis_py(label="patched")
earlier.release()
for lock in conn.lock(KEY), Lock(conn, KEY, LONG_LEASE), Lock(name=KEY, {library}=conn):
    assert isinstance(lock, redismutex.Lock) and isinstance(lock, library.lock.Lock) and lock.{library} is conn
    with lock:
        assert lock.fence and redismutex.RedisMutex(URL).holder(KEY).label == "patched"
assert lock.acquire(token="mine") and conn.get(KEY) == b"mine"
lock.release()
assert type(conn.pipeline().lock(KEY)) is Lock

async def main():
    async with library.asyncio.from_url(URL) as client:
        async with client.lock(KEY) as lock:
            assert isinstance(lock, redismutex.aio.Lock) and isinstance(lock, AsyncLock) and lock.fence
        assert type(client.pipeline().lock(KEY)) is AsyncLock

asyncio.run(main())
"""
    run(script)


def test_cluster_is_switched_without_the_settings_that_it_refuses(run, cluster):
    script = """
import asyncio, valkey.asyncio

patch_redis_py(after_restart="grant_at_once", fence_retention=30, reply_timeout=PATIENCE)

async def main(library):
    client = library.from_url(URL)
    async with client.lock(KEY) as lock:
        assert lock.fence
    await client.aclose()

for blocking, awaited in (redis.RedisCluster, redis.asyncio.RedisCluster), (
    valkey.ValkeyCluster, valkey.asyncio.ValkeyCluster
):
    client = blocking.from_url(URL)
    assert works(lock := client.lock(KEY)) and failover(lock) == {"reply_timeout": PATIENCE}
    assert is_plain(client.pipeline().lock(KEY))
    asyncio.run(main(awaited))
    client.close()
assert len(failover(conn.lock(KEY))) == 3
"""
    log = run(script, f"redis://127.0.0.1:{port_of(cluster)}/0")
    assert [log.count(f"clients: {name}") for name in ("after_restart", "fence_retention")] == [1, 1]


def test_lock_without_a_pause_asks_a_cluster_for_no_longer_one(run, cluster):
    script = """
patch_redis_py(longest_lease=15, acknowledged_by=1)
client = redis.RedisCluster.from_url(URL, socket_timeout=PATIENCE)
assert works(lock := client.lock("_lockpage"))
assert failover(lock) == {"skips_failover_pause": True, "longest_lease": 15}
client.close()
"""
    assert IGNORED not in run(script, f"redis://127.0.0.1:{port_of(cluster)}/0")


def test_subclass_keeps_its_overrides_and_can_be_pickled(run):
    script = """
import copy, pickle

class Named(redis.lock.Lock):
    def __init__(self, client, name):
        super().__init__(client, f"{name}:sub", LONG_LEASE, thread_local=False)

    def acquire(self, **arguments):
        self.was_called = True
        return super().acquire(**arguments)

patch_redis_py(label="patched")
for lock in Named(conn, KEY), type(Named(conn, KEY))(conn, KEY):
    assert isinstance(lock, Named) and works(lock) and lock.was_called and not is_plain(lock)
assert type(Named(conn, "qo_task")) is type(Named(conn.pipeline(), KEY)) is Named
assert pickle.loads(pickle.dumps(redis.lock.Lock)) is redis.lock.Lock
for lock in Named(URL, KEY), redis.lock.Lock(URL, KEY, LONG_LEASE, thread_local=False):
    for duplicate in copy.copy, lambda lock: pickle.loads(pickle.dumps(lock)):
        assert lock.acquire()
        twin = duplicate(lock)
        assert type(twin) is type(lock) and twin.fence == lock.fence
        twin.release()
"""
    run(script)


def test_patterns_match_every_type_of_name_and_can_be_changed(run):
    script = """
def treatment(name):
    lock = redis.lock.Lock(conn, name=name)
    return "plain" if is_plain(lock) else failover(lock)

STRICT = {"longest_lease": 15, "acknowledged_by": 1, "reply_timeout": 9}
NO_PAUSE = {"skips_failover_pause": True, "after_restart": "grant_at_once", "longest_lease": 15, "reply_timeout": 9}
patch_redis_py(**STRICT)
for kind in bytes.decode, bytes, bytearray, memoryview:
    for name in b"unacked_mutex", b"shop:unacked_mutex", b"qo_task_day-a\\nb":
        assert treatment(kind(name)) == "plain"
    assert treatment(kind(b"_lockpage")) == NO_PAUSE
    assert treatment(kind(b"my_lock")) == treatment(kind(b"a:qo_")) == STRICT
assert treatment(7) == treatment(b"\\xff") == STRICT

patch_redis_py(patterns={"qo_*": None, "_lock_pay": None, "lock:*": "plain", "é?": "no_pause"}, **STRICT)
assert treatment("qo_task") == treatment("_lock_pay") == STRICT
assert treatment("lock:a") == treatment("unacked_mutex") == "plain"
assert treatment("é1") == treatment("_lockpage") == NO_PAUSE
patch_redis_py()
assert treatment("qo_task") == "plain" and treatment("lock:a") == {}
"""
    run(script)


def test_second_call_replaces_the_settings(run):
    script = """
from redis.lock import Lock as Imported

class Derived(Imported):
    pass

held = conn.lock(KEY, timeout=LONG_LEASE)
held.acquire()
patch_redis_py(fence_retention=90, on_pause="return_false")
patch_redis_py(reply_timeout=PATIENCE)
held.release()
for lock in conn.lock(KEY), Imported(conn, KEY), Derived(conn, KEY):
    assert works(lock) and failover(lock) == {"reply_timeout": PATIENCE}
    assert lock._redismutex_on_pause == "raise"
assert is_plain(Imported(conn, "qo_task")) and is_plain(Imported(conn.pipeline(), KEY))
assert is_plain(conn.lock("unacked_mutex"))
assert failover(redis.asyncio.from_url(URL).lock(KEY)) == {"reply_timeout": PATIENCE}
"""
    run(script)


def test_class_that_a_program_has_replaced_with_ours_is_put_back(run):
    script = """
import gc

redis.lock.Lock = redis.client.Lock = redis.cluster.Lock = redismutex.Lock
gc.collect()
patch_redis_py(longest_lease=15)
assert failover(conn.lock(KEY)) == {"longest_lease": 15} and is_plain(conn.lock("qo_task"))
assert failover(redismutex.Lock(conn, "qo_task")) == {}
"""
    run(script)


@pytest.mark.parametrize("missing", ["valkey", "valkey redis.asyncio.lock redis.cluster"])
def test_missing_library_or_module_is_left_out(run, missing):
    run(f"sys.modules.update(dict.fromkeys({missing.split()}))\npatch_redis_py()\nassert conn.lock(KEY).transport")


@pytest.mark.parametrize(
    ("arguments", "error", "words"),
    [
        ({"longest_leese": 15}, TypeError, "no setting 'longest_leese'.*longest_lease"),
        ({"timeout": 15}, TypeError, "no setting 'timeout'"),
        ({"longest_lease": "15"}, TypeError, "longest_lease"),
        ({"reply_timeout": -1}, MutexConfigError, "reply_timeout"),
        ({"label": "x" * 2000}, MutexConfigError, "label"),
        ({"transport": "fast"}, MutexConfigError, "transport"),
        ({"on_pause": "wait"}, MutexConfigError, "on_pause"),
        ({"acknowledged_by": 1, "after_failover": "grant_at_once"}, MutexConfigError, "remove one"),
        ({"longest_lease": 15, "fence_retention": 5}, MutexConfigError, "fence_retention"),
        ({"limit": 2}, MutexConfigError, "limit.*remove it"),
        ({"prefix": "shop:"}, MutexConfigError, "prefix.*remove it"),
        ({"patterns": ["jobs:*"]}, TypeError, "patterns is a dict"),
        ({"patterns": {"jobs:*": "skip"}}, MutexConfigError, "jobs.*'plain' or 'no_pause'"),
    ],
)
def test_invalid_argument_raises_at_once_and_changes_nothing(conn, arguments, error, words):
    with pytest.raises(error, match=words):
        redismutex.patch_redis_py(**arguments)
    assert type(conn.lock("a")) is redis.lock.Lock


def run_through_empty_restart(server, before, after):
    script = f"{PRELUDE}{before}\nprint(flush=True)\ninput()\n{after}"
    with subprocess.Popen([sys.executable, "-c", script, server.url, "key"], stdin=PIPE, stdout=PIPE) as child:
        try:
            child.stdout.readline()
            server.kill()
            server.start()
            child.communicate(b"\n", 2 * PATIENCE)
        finally:
            child.kill()
    assert child.returncode == 0


def test_pause_raises_unless_on_pause_is_return_false(quiet_server):
    after = """
patch_redis_py(longest_lease=LONG_LEASE, on_pause="return_false")
assert conn.lock(KEY).acquire(blocking=False) is False
for name in "_lockpage", "qo_task", "unacked_mutex":
    assert conn.lock(name, timeout=LONG_LEASE).acquire(blocking=False)
patch_redis_py(longest_lease=LONG_LEASE)
try:
    conn.lock(KEY).acquire(blocking=False)
except redismutex.MutexPausedError:
    sys.exit()
sys.exit("it has not raised")
"""
    run_through_empty_restart(
        quiet_server, "patch_redis_py(longest_lease=LONG_LEASE); works(conn.lock(KEY))", after
    )


def test_long_leases_of_the_exceptions_do_not_lengthen_the_pause(quiet_server):
    """Their pause would outlast PATIENCE."""
    locks = """
for name in "_lockpage", "qo_task", "unacked_mutex":
    works(conn.lock(name, timeout=10 * LONG_LEASE))
assert conn.lock(KEY, timeout=2).acquire(blocking_timeout=PATIENCE)
"""
    run_through_empty_restart(quiet_server, f"patch_redis_py(){locks}", locks)


@pytest.mark.parametrize("settings", ["longest_lease=15", "reply_timeout=10", "transport='native'"])
def test_fakeredis_works_without_the_setting_and_logs_once(run, settings):
    script = f"""
import fakeredis

patch_redis_py({settings})
for name in "a", "b", "_lockpage":
    assert works(lock := fakeredis.FakeRedis().lock(name)) and lock.transport == "client"
assert conn.lock(KEY).transport == "native"
"""
    log = run(script)
    assert log.count(IGNORED) == 1 and settings.partition("=")[0] in log


def test_lock_without_a_pause_logs_no_setting_that_the_user_has_not_made(run):
    assert not run("import fakeredis\npatch_redis_py()\nassert works(fakeredis.FakeRedis().lock('_lockpage'))")


@unix_only
def test_lock_works_if_eventlet_patches_after_it_was_made(run):
    script = """
patch_redis_py(reply_timeout=PATIENCE)
lock = conn.lock(KEY, timeout=LONG_LEASE)
import eventlet
eventlet.monkey_patch(select=False)
assert works(lock) and works(conn.lock(KEY, timeout=LONG_LEASE)) and lock.transport == "client"
"""
    assert run(script, first="import warnings; warnings.simplefilter('ignore')").count(IGNORED) == 1


@unix_only
def test_certificate_that_only_the_client_accepts_stops_no_lock(run, encrypted):
    p_521 = (
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:secp521r1 -nodes -keyout client.key -out client.pem "
        "-subj /CN=client -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE"
    )
    encrypted.end()
    encrypted.start(*p_521.split())
    script = f"""
patch_redis_py(longest_lease=15)
client = redis.Redis(port={encrypted.port}, ssl=True, socket_timeout=PATIENCE, **{encrypted.files()})
assert works(client.lock(KEY)) and works(client.lock(KEY)) and works(client.lock(f"_lock{{KEY}}"))
client.close()
"""
    assert run(script).count(IGNORED) == 1


def test_max_hold_does_not_refuse_a_longer_timeout(run):
    script = """
patch_redis_py(max_hold=LONG_LEASE)
assert works(conn.lock(KEY, timeout=10 * LONG_LEASE))
assert conn.lock(KEY)._redismutex_mutex.max_hold == LONG_LEASE
"""
    run(script)


def test_argument_that_acquire_would_refuse_keeps_the_plain_lock(run):
    script = """
patch_redis_py()
for lock in conn.lock(KEY, timeout=10**9), conn.lock(KEY, timeout=True), conn.lock(""):
    assert works(lock) and is_plain(lock)
"""
    run(script)


def test_client_that_our_lock_refuses_keeps_the_plain_one(run):
    script = """
from unittest.mock import MagicMock

class Narrow:
    def __getattr__(self, name):
        if name == "execute_command":
            raise AttributeError(name)
        return getattr(conn, name)

patch_redis_py()
for _ in range(2):
    assert works(lock := redis.lock.Lock(Narrow(), KEY)) and is_plain(lock)
assert redis.lock.Lock(MagicMock(), KEY).acquire()
"""
    assert run(script).count("leaves a lock to redis-py") == 1


def test_renew_reaches_the_blocks_of_every_package(run):
    run("""
patch_redis_py(renew=True)
with conn.lock(KEY, timeout=3600):
    assert conn.ttl(KEY) <= 30
assert conn.lock(KEY, timeout=3600).acquire() and conn.ttl(KEY) > 3000
""")


@pytest.mark.parametrize("library", ["redis", "valkey"])
def test_mock_of_the_original_class_decides(run, library):
    run(f"LIBRARY = {library!r}\n" + read_program("mocked_lock_class"))


@pytest.mark.parametrize("is_early", [False, True])
def test_wrapper_of_the_original_class_runs(run, is_early):
    output = run(f"""
if not {is_early}:
    patch_redis_py()
calls, inner = [], redis.lock.Lock.acquire
redis.lock.Lock.acquire = lambda self, **options: calls.append(self.name) or inner(self, **options)
patch_redis_py(patterns={{"*:plain": "plain"}})
with conn.lock(KEY) as lock, conn.lock(KEY + ":plain") as plain:
    assert (lock.fence is None) == {is_early} and is_plain(plain)
assert calls == [KEY, KEY + ":plain"] and not conn.exists(KEY, KEY + ":plain")
""")
    assert ("call patch_redis_py first" in output) == is_early


def test_scripts_of_the_original_class_run(run):
    run("""
patch_redis_py()
redis.lock.Lock.LUA_RELEASE_SCRIPT = "redis.call('set', KEYS[1], 'released') return 1"
redis.lock.Lock.lua_reacquire = conn.register_script("redis.call('set', KEYS[1] .. ':seen', 1) return 1")
with conn.lock(KEY, timeout=LONG_LEASE) as lock:
    assert lock.reacquire() and conn.delete(KEY + ":seen")
assert conn.get(KEY) == b"released"
""")


def test_lock_without_settings_does_not_build_them_again(run):
    script = """
patch_redis_py()
conn.lock(KEY, timeout=LONG_LEASE)
calls = []
sys.setprofile(lambda frame, event, _: calls.append(frame.f_code.co_name))
lock = conn.lock(KEY, timeout=LONG_LEASE)
sys.setprofile(None)
assert not is_plain(lock) and "bind" in calls and "options_for" not in calls, calls
"""
    run(script)


def test_lock_with_settings_does_not_build_them_again(run):
    script = """
patch_redis_py(expiry=LONG_LEASE)
conn.lock(KEY, timeout=LONG_LEASE)
calls = []
sys.setprofile(lambda frame, event, _: calls.append(frame.f_code.co_name))
lock = conn.lock(KEY, timeout=LONG_LEASE)
sys.setprofile(None)
assert not is_plain(lock) and "bind" in calls and not {"_for_topology", "_begin"} & {*calls}, calls
"""
    run(script)


def test_pattern_for_all_names_turns_the_patch_off(run):
    run("""
patch_redis_py()
patch_redis_py(patterns={"*": "plain"})
assert is_plain(conn.lock(KEY)) and works(conn.lock(KEY))
""")


def test_refusal_in_a_pause_names_the_remedy_of_the_patch(run, quiet_server):
    pause(quiet_server)
    output = run(
        """
patch_redis_py(on_pause="return_false")
assert not conn.lock(KEY).acquire(blocking=False) and not conn.lock(KEY).acquire(blocking=False)
patch_redis_py(patterns={"test:*": "no_pause"})
assert works(conn.lock(KEY))
patch_redis_py(after_failover="grant_at_once")
assert works(conn.lock(KEY))
""",
        quiet_server.url,
    )
    assert output.count("acquire returned False") == 1


def test_script_that_a_mocked_client_has_left_in_the_class_does_not_run(run):
    run("""
from unittest.mock import MagicMock
patch_redis_py()
redis.lock.Lock(MagicMock(), KEY)
assert works(conn.lock(KEY, timeout=LONG_LEASE)) and not conn.exists(KEY)
""")
