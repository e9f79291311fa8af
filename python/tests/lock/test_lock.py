"""`redismutex.Lock` and `redismutex.aio.Lock`, which stand in for the lock of redis-py."""

import asyncio
import gc
import inspect
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis.asyncio
import redis.asyncio.lock
import redis.lock
import valkey
from redis.exceptions import LockError, LockNotOwnedError

import redismutex
from redismutex import Lock, MutexConfigError, MutexLockError, RedisMutex, aio
from support.host import unix_only
from support.locks import has_lease, leftovers, queued, requests
from support.processes import run_script
from support.waiting import LONG_LEASE, PATIENCE, SHORT_LEASE, eventually, eventually_async

HOUR = 3600


@pytest.fixture
def make(conn, key, transport):
    return lambda timeout=HOUR, **options: Lock(conn, key, timeout, transport=transport, **options)


@pytest.mark.parametrize(("ours", "theirs"), [(Lock, redis.lock.Lock), (aio.Lock, redis.asyncio.lock.Lock)])
def test_arguments_are_those_of_redis_py(ours, theirs):
    def arguments(function):
        return [(one.name, one.default) for one in inspect.signature(function).parameters.values()]

    for name in "__init__", "acquire", "release", "extend", "reacquire", "locked", "owned":
        expected = arguments(getattr(theirs, name))
        assert arguments(getattr(ours, name))[: len(expected)] == expected


def test_one_word_switches_and_both_classes_exclude_each_other(conn, key):
    plain = conn.lock(key, timeout=HOUR)
    with conn.lock(key, timeout=HOUR, lock_class=redismutex.Lock) as lock:
        assert (conn.get(key), lock.owned(), lock.locked()) == (lock.local.token, True, True)
        assert lock.fence > 0
        assert not plain.acquire(blocking=False)
    assert (lock.local.token, lock.fence, lock.owned(), lock.locked()) == (None, None, False, False)
    with plain:
        assert not lock.acquire(False)
        assert not lock.acquire(blocking_timeout=0.05)
        with pytest.raises(LockError) as caught, Lock(conn, key, blocking=False):
            pass
        assert caught.value.lock_name == key


def test_waiters_are_served_in_order_and_handed_a_short_lease(make, conn, key):
    def wait(number):
        with make() as lock:
            served.append((number, lock.fence, conn.ttl(key)))

    served, first = [], make()
    first.acquire()
    with ThreadPoolExecutor(3) as pool:
        for number in range(3):
            pool.submit(wait, number)
            eventually(lambda number=number: queued(conn, key) == number + 1)
        assert all(entry.startswith(b"7000 ") for entry in conn.zrange(f"redismutex:{{{key}}}:queue", 0, -1))
        first.release()
    numbers, fences, leases = zip(*served)
    assert numbers == (0, 1, 2)
    assert list(fences) == sorted(set(fences))
    assert min(leases) > HOUR - 600
    assert leftovers(conn, key) == []


def test_waiter_of_a_minute_keeps_its_place_with_a_short_lease_after_its_recheck(make, conn, key):
    def wait(number):
        with make(timeout=60):
            served.append((number, conn.ttl(key) > 7))

    def leases():
        return [entry.split()[0] for entry in conn.zrange(f"redismutex:{{{key}}}:queue", 0, -1)]

    served, first = [], make()
    first.acquire()
    with ThreadPoolExecutor(3) as pool:
        for number in range(3):
            pool.submit(wait, number)
            eventually(lambda number=number: queued(conn, key) == number + 1)
        eventually(lambda: leases() == [b"7000"] * 3)
        assert not make(timeout=60).acquire(blocking_timeout=0.05)
        eventually(lambda: leases() == [b"7000"] * 3)
        first.release()
    assert served == [(0, True), (1, True), (2, True)]
    assert leftovers(conn, key) == []


@pytest.mark.parametrize("token", [None, "worker", b"\xff"])
def test_extend_adds_unless_it_replaces_also_with_a_token_set_by_hand(make, conn, key, token):
    first, lock = make(), make(timeout=600)
    assert first.acquire(token=token)
    lock.local.token = first.local.token
    assert lock.owned()
    for change, seconds in [
        (lambda: lock.extend(HOUR), 2 * HOUR),
        (lambda: lock.extend(-HOUR), HOUR),
        (lambda: lock.extend(1800, replace_ttl=True), 1800),
        (lock.reacquire, 600),
    ]:
        assert change() is True
        assert seconds - 300 < conn.ttl(key) <= seconds + PATIENCE
    lock.release()
    for call in first.reacquire, lambda: first.extend(1), first.release:
        with pytest.raises(LockNotOwnedError):
            call()
    for call in first.reacquire, lambda: first.extend(1), first.release:
        with pytest.raises(LockError, match="unlocked"):
            call()


def test_extend_adds_once_if_it_is_retried(server, key):
    class LosesAReply(redis.StrictRedis):
        loses = False

        def execute_command(self, *args, **options):
            reply = super().execute_command(*args, **options)
            if self.loses and isinstance(reply, list) and 1 in reply[:2]:
                self.loses = False
                raise redis.ConnectionError("the reply was lost")
            return reply

    conn = LosesAReply(port=server.port, db=1, **server.timeouts)
    with Lock(conn, key, HOUR) as lock:
        conn.loses = True
        lock.extend(HOUR)
        assert not conn.loses
        assert HOUR < conn.ttl(key) <= 2 * HOUR + PATIENCE


def test_equal_tokens_do_not_share_the_lock(make, conn, key):
    first, second = make(), make()
    assert first.acquire(token="worker")
    assert not second.acquire(token="worker", blocking_timeout=0.2)
    assert (conn.get(key), second.local.token, first.fence) == (b"worker", None, None)


def test_lock_with_a_timeout_outlives_its_object_and_its_process(make, server, conn, key):
    assert make().acquire()
    gc.collect()
    script = "import sys, redismutex; lock = redismutex.Lock(sys.argv[1], sys.argv[2], 3600); lock.acquire()"
    assert run_script(script, server.url, key + "2").stderr == ""
    assert min(conn.ttl(key), conn.ttl(key + "2")) > HOUR - 600


@pytest.mark.timed
def test_short_timeout_ends_the_lock(make):
    lock = make(timeout=0.005, raise_on_release_error=False)
    with lock:
        eventually(lambda: not lock.locked())
    assert lock.local.token is None


@pytest.mark.parametrize("timeout", [None, 0])
@pytest.mark.timed
def test_lock_without_a_timeout_is_renewed_even_without_its_object(make, conn, key, timeout):
    lock = make(timeout=timeout, expiry=SHORT_LEASE)
    assert lock.acquire()
    with pytest.raises(LockError, match="no timeout"):
        lock.extend(1)
    token, lock, left = lock.local.token, make(timeout=None), [float("inf")]
    gc.collect()
    eventually(lambda: left.append(conn.pttl(key)) or left[-1] > left[-2])
    lock.local.token = token
    lock.release()
    assert leftovers(conn, key) == []


def test_token_belongs_to_a_thread_unless_thread_local_is_off(make):
    for thread_local in True, False:
        with make(thread_local=thread_local) as lock, ThreadPoolExecutor(1) as pool:
            assert pool.submit(lock.owned).result() is not thread_local
    assert isinstance(make().local, threading.local)


def test_token_belongs_to_a_greenlet_if_gevent_patches_after_the_import(server, key):
    script = """
import warnings
warnings.filterwarnings("ignore", "The global interpreter lock .* module 'gevent")
import sys, redismutex.lock, gevent.monkey
gevent.monkey.patch_thread()
with redismutex.Lock(sys.argv[1], sys.argv[2], 3600) as lock:
    print(lock.owned(), gevent.spawn(lock.owned).get())
"""
    assert run_script(script, server.url, key).stdout == "True False\n"


@unix_only
def test_forked_child_releases_a_lock_without_a_timeout(server, key):
    script = """
import os, sys, warnings, redismutex
warnings.simplefilter("ignore", DeprecationWarning)
lock = redismutex.Lock(sys.argv[1], sys.argv[2], expiry=60)
lock.acquire()
if os.fork() == 0:
    try:
        lock.release()
    finally:
        os._exit(0)
os.wait()
print(lock.locked())
"""
    assert run_script(script, server.url, key).stdout == "False\n"


async def test_block_calls_the_release_of_a_subclass(server, key):
    class Blocking(Lock):
        def release(self):
            released.append(super().release())

    class Async(aio.Lock):
        async def release(self):
            released.append(await super().release())

    released = []
    with Blocking(server.url, key, HOUR):
        pass
    async with Async(server.url, key, HOUR):
        pass
    assert released == [None, None]


def test_assigned_client_is_used(make, server, key):
    lock, other = make(), redis.StrictRedis(port=server.port, db=2, **server.timeouts)
    lock.redis = other
    with lock:
        assert other.get(key) == lock.local.token


def test_wait_inside_a_block_of_the_same_key_raises(make, conn, key):
    with RedisMutex(conn, expiry=LONG_LEASE).acquire(key), pytest.raises(MutexLockError, match="for itself"):
        make().acquire(blocking_timeout=PATIENCE / 9)


def test_second_renewed_share_of_one_object_is_refused(make, conn, key):
    with make(timeout=None, limit=2, expiry=LONG_LEASE) as lock, pytest.raises(LockError, match="for each holder"):
        lock.acquire()
    eventually(lambda: not conn.exists(key))


def test_durations_are_as_lenient_as_in_redis_py(make):
    with make(sleep=-1, blocking_timeout=False) as lock:
        assert not lock.acquire()
    with pytest.raises(TypeError, match="sleep"):
        make(sleep="1")


async def test_own_token_is_refused_where_it_cannot_work(conn, key):
    with pytest.raises(MutexConfigError, match="token of your own"):
        await aio.Lock(conn, key, HOUR).acquire(token="mine")
    assert not conn.exists(key)
    with pytest.raises(MutexConfigError, match="min_hold"):
        Lock(conn, key, HOUR, min_hold=1).acquire(token="mine")


async def test_own_settings_are_keywords(make, conn, key):
    locks = [make(limit=2, min_hold=LONG_LEASE * 5, prefix="p:") for _ in range(3)]
    assert [lock.acquire(blocking=False) for lock in locks] == [True, True, False]
    assert locks[0].extend(1) and locks[0].owned()
    locks[0].release()
    assert not locks[2].acquire(blocking=False)
    with pytest.raises(MutexConfigError, match="token of your own"):
        locks[2].acquire(token="mine")
    with pytest.raises(TypeError, match="timout"):
        make(timout=1)
    with pytest.raises(TypeError, match=r"redismutex\.aio\.Lock"):
        Lock(redis.asyncio.Redis(), key)


def test_outage_raises_even_if_a_failover_pause_is_to_look_busy(own_server, key):
    server = own_server()
    lock = Lock(server.client(), key, HOUR, longest_lease=600, on_pause="return_false")
    with lock:
        pass
    server.kill()
    with pytest.raises(redis.ConnectionError):
        lock.acquire()
    server.start()

    def answers():
        try:
            return [lock.acquire(blocking=False), lock.acquire(blocking_timeout=0.1)]
        except redis.ConnectionError:
            return None

    assert eventually(answers) == [False, False]


def test_valkey_client_gets_the_exceptions_of_valkey(server, key):
    conn = valkey.Valkey(port=server.port, db=1, **server.timeouts)
    with pytest.raises(valkey.exceptions.LockNotOwnedError), conn.lock(key, HOUR, lock_class=Lock):
        conn.delete(key)


@pytest.mark.parametrize("timeout", [None, HOUR])
async def test_tasks_take_turns_on_one_object(server, conn, key, transport, timeout):
    client = redis.asyncio.from_url(server.url)
    lock, fences = aio.Lock(client, key, timeout, transport=transport, expiry=LONG_LEASE), []

    async def work():
        async with lock:
            fences.append(lock.fence)
            assert await lock.owned() and await lock.locked()
            assert timeout is None or await lock.extend(1)

    await asyncio.gather(*(work() for _ in range(5)))
    assert fences == sorted(set(fences))
    assert await client.lock(key, HOUR, lock_class=aio.Lock).acquire(token="mine")
    assert not await lock.acquire(False)
    await client.aclose()


@pytest.fixture(params=[Lock, aio.Lock])
def call(request):
    """Calls a method of a lock of the class `call.kind`, and returns an awaitable."""

    def call(method, **options):
        return method(**options) if request.param is aio.Lock else asyncio.to_thread(method, **options)

    call.kind = request.param
    return call


@pytest.mark.parametrize(("timeout", "scripts"), [(5, 2), (60, 2), (61, 3)])
async def test_script_calls_of_a_turn(quiet_server, quiet_conn, key, call, timeout, scripts):
    async def turn():
        guard = holder.acquire(key)
        before = requests(quiet_conn)
        waiting = asyncio.ensure_future(call(lock.acquire))
        await eventually_async(lambda: queued(quiet_conn, key))
        begin = time.monotonic()
        guard.release()
        assert await waiting and has_lease(quiet_conn, key, timeout, begin)
        await call(lock.release)
        return requests(quiet_conn) - before - 1

    async def free_turn():
        before = requests(quiet_conn)
        assert await call(lock.acquire) and not await call(lock.acquire, blocking=False)
        await call(lock.release)
        return requests(quiet_conn) - before

    holder = RedisMutex(quiet_server.url, expiry=LONG_LEASE)
    lock = call.kind(quiet_server.url, key, timeout, thread_local=False)
    # The first turn subscribes, and a slow one asks again.
    assert min([await turn() for _ in range(8)]) == scripts
    # A grant that is read late is extended.
    assert min([await free_turn() for _ in range(8)]) == 3, "a free lock needs no extension, and a try no release"


async def test_grant_that_is_read_late_is_extended(server, conn, key):
    guard = RedisMutex(conn, expiry=LONG_LEASE).acquire(key)
    lock = aio.Lock(server.url, key, 7)
    waiting = asyncio.ensure_future(lock.acquire())
    await eventually_async(lambda: queued(conn, key))
    await asyncio.sleep(0.05)
    guard.release()
    time.sleep(1)  # noqa: ASYNC251  # The blocked event loop reads the grant late.
    begin = time.monotonic()
    assert await waiting and has_lease(conn, key, 7, begin)
    await lock.release()


@pytest.mark.parametrize("timeout", [None, 5, 60])
async def test_dead_server_fails_a_new_wait_but_not_a_queued_one(own_server, key, call, timeout):
    server = own_server()
    conn, lock = server.client(), call.kind(server.url, key, timeout, thread_local=False, longest_lease=3)
    conn.set(key, "other")
    waiting = asyncio.ensure_future(call(lock.acquire, blocking_timeout=PATIENCE))
    await eventually_async(lambda: queued(conn, key))
    server.kill()
    with pytest.raises(redis.ConnectionError):
        await asyncio.wait_for(call(lock.acquire, blocking_timeout=PATIENCE), PATIENCE / 2)
    assert not waiting.done()
    server.start()
    assert await waiting
    await call(lock.release)
