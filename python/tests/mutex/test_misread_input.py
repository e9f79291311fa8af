"""Keys and settings that would silently mean something else, and the advice in errors."""

import collections
import datetime
import pickle
import traceback
import uuid

import celery
import pytest

from redismutex import (
    BlockTimeExceedError,
    LockLost,
    MutexConfigError,
    MutexLockError,
    RedisMutex,
    aio,
    once,
    single_flight,
    with_redismutex,
)
from redismutex.celery import MutexTask
from redismutex.django import with_cache_lock
from support.django_project import Project
from support.processes import run_script
from support.waiting import LONG_LEASE


def user_warnings(caught):
    """`pytest.warns` also records the `ResourceWarning` of a socket that is collected meanwhile."""
    return [warning for warning in caught if warning.category is UserWarning]


@pytest.mark.parametrize("kind", [tuple, collections.deque, lambda keys: dict.fromkeys(keys).keys()])
async def test_collection_as_one_key_warns_at_the_callers_line(server, conn, key, kind):
    keys, mutex = kind([key, "b"]), RedisMutex(conn, expiry=LONG_LEASE)
    for call in (
        lambda: mutex.acquire(keys).release(),
        lambda: mutex.acquire_lock(keys).release(),
        lambda: mutex.get_or_compute(keys, bytes, ttl=0),
        with_redismutex(conn, lambda: keys)(lambda: None),
    ):
        with pytest.warns(UserWarning, match="acquire_all") as caught:
            call()
        assert [warning.filename for warning in user_warnings(caught)] == [__file__]
    with pytest.warns(UserWarning, match="acquire_all"):
        async with aio.RedisMutex(server.url).acquire(keys):
            assert conn.exists(str(keys))


def test_refused_collection_names_acquire_all(conn):
    for keys in ({"a", "b"}, (one for one in "ab")):
        with pytest.raises(TypeError, match="acquire_all"):
            RedisMutex(conn).acquire(keys)


async def test_decorator_locks_several_keys(server, conn, key, caplog):
    a, b = f"{key}:1", f"{key}:2"
    settings = {"prefix": f"{key}:", "expiry": LONG_LEASE, "blocking": False, "on_busy": "skip"}

    @with_redismutex(conn, keys=lambda *accounts: accounts, **settings)
    def transfer(source, target):
        return conn.exists(a, b)

    @with_redismutex(server.url, keys=iter([2, 1]), **settings)
    async def audit():
        return conn.exists(a, b)

    assert [transfer(1, 2), await audit(), await audit()] == [2, 2, 2]
    with RedisMutex(conn, label="auditor", expiry=LONG_LEASE).acquire(b):
        assert [transfer(1, 2), await audit()] == [None, None]
    assert caplog.text.count(f'"{b}" is held by "auditor"') == 2


def test_decorator_refuses_one_key_as_keys(conn):
    with pytest.raises(TypeError, match="list of keys"):
        with_redismutex(conn, keys="ab")
    with pytest.raises(TypeError, match="list of keys"):
        with_redismutex(conn, keys=lambda: "ab")(lambda: None)()
    with pytest.raises(MutexConfigError, match="either key"):
        with_redismutex(conn, "a", keys=["b"])


def test_django_locks_several_keys_and_refuses_a_list(server, tmp_path):
    Project(tmp_path, server.url).script("""
import pytest
from redismutex import MutexConfigError, MutexLockError
from redismutex.django import cache_lock, with_cache_lock

with pytest.raises(TypeError, match="acquire_all"):
    with_cache_lock(lambda: ["a", "b"])(lambda: None)()
for using in ("default", "shards"):
    both = with_cache_lock(keys=["{t}1", "{t}2"], using=using, blocking=False)(lambda: "ran")
    assert both() == "ran"
    with cache_lock("{t}2", using=using, expiry=60), pytest.raises(MutexLockError):
        both()
with pytest.raises(MutexConfigError, match="one shard"):
    with_cache_lock(keys=range(20), using="shards")(lambda: None)()
""")


def celery_task(function, **options):
    # Celery compiles a function of this name, so it cannot be "<lambda>".
    function.__name__ = "task"
    app = celery.Celery(set_as_current=False)
    return app.task(base=MutexTask, name=str(uuid.uuid4()), shared=False, lazy=False, **options)(function)


DECORATORS = {
    "with_redismutex": lambda key: with_redismutex("redis://h", key),
    "keys": lambda key: with_redismutex("redis://h", keys=["a", key]),
    "prefix": lambda key: with_redismutex("redis://h", "a", prefix=key),
    "django": with_cache_lock,
    "celery": lambda key: lambda function: celery_task(function, mutex_key=key),
}


SKIPPING_DECORATORS = {
    "skip": lambda key: with_redismutex("redis://h", key, on_busy="skip"),
    "keys": lambda key: with_redismutex("redis://h", keys=["a", key], on_busy="skip"),
    "once": lambda key: once("redis://h", key, every=1),
    "single_flight": lambda key: single_flight("redis://h", key),
    "prefix": lambda key: single_flight("redis://h", lambda user: "a", prefix=key),
    "django": lambda key: with_cache_lock(key, on_busy="skip"),
    "celery": lambda key: lambda function: celery_task(function, mutex_key=key, mutex_on_busy="skip"),
}


@pytest.mark.parametrize("decorator", SKIPPING_DECORATORS.values(), ids=SKIPPING_DECORATORS)
def test_key_that_names_a_parameter_is_refused_where_calls_are_skipped(decorator):
    with pytest.raises(MutexConfigError, match=r"is not a template.*lambda user:"):
        decorator("p:{user}")(lambda user=None: None)


@pytest.mark.parametrize(
    ("function", "suits_once", "suits_flight"),
    [
        (lambda: None, True, True),
        (lambda cls: None, True, True),
        (lambda self: None, True, False),
        (lambda verbose=False: None, True, False),
        (lambda self, *args, **options: None, True, False),
        (lambda user: None, False, False),
        (lambda cls, *, user: None, False, False),
    ],
)
def test_constant_key_is_refused_if_arguments_can_tell_calls_apart(function, suits_once, suits_flight):
    for decorator, suits in (
        (lambda key: once("redis://h", key, every=1), suits_once),
        (lambda key: single_flight("redis://h", key), suits_flight),
    ):
        decorator(lambda *args, **kwargs: "job")(function)
        if suits:
            decorator("job")(function)
        else:
            with pytest.raises(MutexConfigError, match=r"share the key 'job'.*lambda \*args, \*\*kwargs: 'job'"):
                decorator("job")(function)


@pytest.mark.parametrize("decorator", DECORATORS.values(), ids=DECORATORS)
def test_key_that_names_a_parameter_warns(decorator):
    for key in ("p:{user}", "p:{user.id}", "p:{user!r}", "p:{user[0]}", "p:{}", "p:{0}", "p:%(user)s", "p:$user"):
        with pytest.warns(UserWarning, match="is not a template") as caught:
            decorator(key)(lambda user: None)
        assert len(user_warnings(caught)) == 1
    for hash_tag in ("{users}:all", "{user-list}:all", "{7}:all", "user"):
        decorator(hash_tag)(lambda user: None)


def test_celery_refuses_a_limit_for_each_set_of_arguments():
    limit = {"mutex_settings": {"limit": 2}}
    with pytest.raises(MutexConfigError, match=r"each set of arguments.*mutex_key=.*requeue"):
        celery_task(lambda url: None, **limit)
    celery_task(lambda url: None, mutex_key=lambda url: url, **limit)
    celery_task(lambda url: None, mutex_key="api", **limit)
    celery_task(lambda: None, **limit)
    celery_task(lambda self: None, bind=True, **limit)


SWITCHES = {
    "blocking": lambda mutex: mutex.blocking,
    "renew": lambda mutex: mutex.renew,
    "reentrant": lambda mutex: mutex._mutex_inner.options.reentrant,
    "wait_for_release": lambda mutex: mutex._mutex_inner.options.wait_for_release,
    "shared": lambda mutex: mutex._mutex_inner.options.share.shared,
}


@pytest.mark.parametrize("name", SWITCHES)
def test_text_for_a_switch_counts_as_what_it_says(conn, name):
    for text, meant in (("false", False), ("0", False), (" Off", False), (b"no", False), ("True", True)):
        with pytest.warns(UserWarning, match=f"{name} is True or False.*taken as {meant}"):
            assert SWITCHES[name](RedisMutex(conn, **{name: text})) is meant
    assert SWITCHES[name](RedisMutex(conn, **{name: 0})) is False


def test_switch_that_was_accepted_still_runs(conn):
    with pytest.warns(UserWarning, match="taken as True"):
        assert RedisMutex(conn, renew=30).renew
    with pytest.warns(UserWarning, match="taken as False"):
        RedisMutex(conn, renew="false", block_time=10)


def test_text_for_a_switch_of_one_call(conn, key):
    conn.set(key, "other", ex=LONG_LEASE)
    with pytest.warns(UserWarning, match="blocking"), pytest.raises(MutexLockError):
        RedisMutex(conn, block_time=0).acquire(key, blocking="false")


@pytest.mark.parametrize("decorator", [with_redismutex, single_flight])
def test_missing_key_names_the_decorator_or_the_key_function(conn, decorator):
    with pytest.raises(MutexConfigError, match=f"give one to {decorator.__name__},"):
        decorator(conn)(lambda: None)()
    with pytest.raises(MutexConfigError, match="<lambda> returned None"):
        decorator(conn, lambda: None)(lambda: None)()


def test_result_that_is_no_json_names_the_serializer(conn, key):
    with pytest.raises(TypeError, match=r"datetime.*serializer="):
        single_flight(conn, key)(lambda: datetime.datetime.min)()
    assert single_flight(conn, key, serializer=pickle)(lambda: datetime.datetime.min)() == datetime.datetime.min


WITHOUT_LUA = """
import sys
sys.modules["lupa"] = None
import fakeredis, pytest, redismutex

for has_locked in (False, True):
    for call in (
        lambda: mutex.acquire("k", limit=2),
        lambda: mutex.acquire_all(["k", "l"], shared=True),
        lambda: mutex.once("k", 60),
        lambda: mutex.get_or_compute("k", bytes),
        lambda: mutex.acquire("m").downgrade(),
    ):
        mutex = redismutex.RedisMutex(fakeredis.FakeRedis(server=fakeredis.FakeServer()))
        if has_locked:
            mutex.acquire("k").release()
        with pytest.raises(redismutex.MutexConfigError, match=r"fakeredis\\[lua]"):
            call()
"""


def test_fakeredis_without_lua_names_the_extra():
    done = run_script(WITHOUT_LUA, timeout=100)
    assert done.returncode == 0, done.stderr


async def test_error_inside_single_flight_keeps_its_frames(server, key):
    def load():
        raise LockLost("inner")

    async def awaited():
        load()

    with pytest.raises(LockLost) as blocking:
        single_flight(server.url, key)(load)()
    with pytest.raises(LockLost) as in_task:
        await single_flight(server.url, key)(awaited)()
    assert blocking.traceback[-1].name == in_task.traceback[-1].name == "load"


def test_self_wait_has_a_public_name(conn, key):
    mutex = RedisMutex(conn, expiry=LONG_LEASE)
    with mutex.acquire(key), pytest.raises(MutexLockError) as caught:
        mutex.acquire(key)
    for error in (caught.value, pickle.loads(pickle.dumps(caught.value))):
        assert isinstance(error, BlockTimeExceedError) and error.key == key
        assert traceback.format_exception_only(type(error), error)[0].startswith("redismutex.errors.MutexLockError")


@pytest.mark.parametrize("prefix", ["", "p:"])
def test_collections_of_a_guard_agree(conn, key, prefix):
    mutex, passed = RedisMutex(conn, prefix=prefix, expiry=LONG_LEASE), [f"z{key}", f"p:{key}", key]
    with mutex.acquire_all(passed) as guard:
        tokens = [conn.get(name).decode() for name in guard.keys]
        assert [guard.values[name] for name in guard.keys] == list(guard.values.values()) == tokens
        assert [guard.fences.get(name) for name in guard.keys] == list(guard.fences.values())
        assert all(name in guard.fences for name in guard.keys)
        assert all(guard.values[one] == conn.get(prefix + one).decode() for one in passed)
        assert pickle.loads(pickle.dumps(guard.fences)) == guard.fences
