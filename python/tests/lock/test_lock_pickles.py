"""A `Lock` that is not held can be pickled and copied, as Dask does with its argument `lock=`."""

from __future__ import annotations

import copy
import pickle
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from redismutex import Lock, aio
from support.host import unix_only
from support.processes import run_script
from support.waiting import LONG_LEASE, done

DUPLICATES = {
    **{
        f"protocol {number}": lambda lock, number=number: pickle.loads(pickle.dumps(lock, number))
        for number in range(pickle.HIGHEST_PROTOCOL + 1)
    },
    "deepcopy": copy.deepcopy,
}
kinds = pytest.mark.parametrize("kind", [Lock, aio.Lock], ids=["threads", "asyncio"])


def in_another_thread(call, *args):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(call, *args).result()


@kinds
@pytest.mark.parametrize("timeout", [LONG_LEASE, None])
@pytest.mark.parametrize("thread_local", [True, False])
async def test_copy_of_a_free_lock_is_its_rival(server, conn, key, kind, timeout, thread_local):
    lock = kind(server.url, key, timeout, blocking=False, thread_local=thread_local, prefix="app:")
    for name, duplicate in DUPLICATES.items():
        twin = duplicate(duplicate(lock))
        assert type(twin) is kind and twin.local.token is None and twin.fence is None, name
        assert await done(twin.acquire()) and conn.exists(f"app:{key}")
        assert (in_another_thread(getattr, twin.local, "token", None) is None) == thread_local
        assert not await done(lock.acquire()) and not await done(lock.owned())
        await done(twin.release())
        assert await done(lock.acquire())
        await done(lock.release())


@kinds
@pytest.mark.parametrize("timeout", [LONG_LEASE, None])
async def test_holding_thread_is_refused_unless_the_copy_gets_the_token(server, conn, key, kind, timeout):
    for duplicate in DUPLICATES.values():
        lock = kind(server.url, key, timeout)
        assert await done(lock.acquire())
        with pytest.raises(TypeError, match=r"this thread holds.*release it first.*thread_local=False"):
            duplicate(lock)
        await done(copy.copy(lock).release())
        lock = kind(server.url, key, timeout, thread_local=False)
        assert await done(lock.acquire())
        await done(duplicate(lock).release())
        assert not conn.exists(key)


def test_another_thread_gets_a_free_copy_without_the_token(server, key):
    with Lock(server.url, key, LONG_LEASE) as lock:
        pickled = in_another_thread(pickle.dumps, lock)
        assert lock.local.token not in pickled and not pickle.loads(pickled).owned()
    # Dask names its tasks by a hash of the pickle.
    assert pickle.dumps(lock) == pickled


def test_client_is_shared_by_a_copy_and_refused_by_pickle(conn, key):
    assert copy.deepcopy(Lock(conn, key)).redis is conn
    with pytest.raises(TypeError, match="from a URL"):
        pickle.dumps(Lock(conn, key))


class Counting(Lock):
    def __init__(self, *args):
        super().__init__(*args)
        self.local.depth = 0
        self.itself = self


class OwnState(Lock):
    def __getstate__(self):
        return {name: value for name, value in vars(self).items() if name != "local"}

    def __setstate__(self, state):
        vars(self).update(state, local=threading.local())


def test_subclass_keeps_its_state(server, key):
    for duplicate in DUPLICATES.values():
        with duplicate(Counting(server.url, key)) as twin:
            assert twin.local.depth == 0 and twin.itself is twin
        with OwnState(server.url, key) as lock:
            assert not duplicate(lock).owned()


@pytest.mark.parametrize("kind", [Lock, OwnState])
def test_pickle_with_the_names_of_2_6_loads(server, conn, key, kind):
    lock = kind(server.url, key, 3600, on_pause="raise", renew=True)
    state = vars(lock)
    for stored, name in {"_mutex": "mutex", "_on_pause": "on_pause", "_renews_in_block": "renews"}.items():
        state[stored] = state.pop(f"_redismutex_{name}")
    with pickle.loads(pickle.dumps(lock)) as twin:
        assert conn.ttl(key) <= 30 and twin._redismutex_on_pause == "raise"


def test_switched_subclass_keeps_its_own_reduce(server, key):
    script = """
import pickle, sys, redis.lock, redismutex

class Own(redis.lock.Lock):
    def __reduce__(self):
        return type(self), (self.redis, self.name)

redismutex.patch_redis_py()
for kind in Own, redis.lock.Lock:
    with pickle.loads(pickle.dumps(kind(*sys.argv[1:]))) as lock:
        assert isinstance(lock, kind) and lock.fence
"""
    ended = run_script(script, server.url, key)
    assert ended.returncode == 0, ended.stderr


@unix_only
def test_copy_has_a_token_for_each_greenlet_where_it_is_loaded(server, key):
    script = """
from gevent import monkey; monkey.patch_all()
import gevent, pickle, sys

lock = pickle.loads(bytes.fromhex(sys.argv[1]))
for lock in lock, pickle.loads(pickle.dumps(lock)):
    with lock:
        assert lock.owned() and not gevent.spawn(lock.owned).get()
assert b"gevent" not in pickle.dumps(lock)
"""
    ended = run_script(script, pickle.dumps(Lock(server.url, key, LONG_LEASE)).hex())
    assert ended.returncode == 0, ended.stderr


@unix_only
def test_held_lock_is_deep_copied_with_its_token_under_eventlet(server, key):
    script = """
import warnings; warnings.simplefilter("ignore")
import eventlet; eventlet.monkey_patch(select=False)
import copy, sys, redis, redismutex

lock = redismutex.Lock(redis.from_url(sys.argv[1]), sys.argv[2], 600)
assert lock.acquire()
copy.deepcopy(lock).release()
"""
    ended = run_script(script, server.url, key)
    assert ended.returncode == 0, ended.stderr
