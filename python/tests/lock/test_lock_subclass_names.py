"""A subclass may use any name that is free in redis-py's class, in any way, and the lock works."""

from __future__ import annotations

import pytest

from redismutex import Lock, aio
from support.processes import run_script
from support.waiting import LIMITS, LONG_LEASE, done

# What 2.6 has used, and what a subclass is likely to. The table adds all that today's classes have.
NAMES = """
fence transport redis valkey raise_on_release_error _mutex _on_pause _renews_in_block _last_block _origin
_unswitched _mutex_class _replaced_module _own_methods _script_owner _local_token _last_hold _guard_place
_guard_home _entering _acquire_steps _enter_block _hold_of_block _release_steps _do_release _forget_local_token
_check_extension _extend_steps _locked_steps _owned_steps _failed_exit _checked_timeout _fits_plain_lock
_lock_of_client _not_owned _not_acquired _watch_transactions _BaseLock__key _BaseLock__token _BaseLock__hold
_Lock__release_by_shortcut _key _token _lock _client
"""

TABLE = f"""
import asyncio, contextlib, copy, importlib, inspect, itertools, pickle, sys
import redismutex, redismutex.aio
{LIMITS}
URL, KEY, LIBRARY, HOW = sys.argv[1:]
IS_ASYNC = LIBRARY.endswith("asyncio")
library = importlib.import_module(LIBRARY)
theirs = importlib.import_module(LIBRARY + ".lock").Lock
client = library.from_url(URL)
VALUE = "the subclass's"

def names_of(lock):
    names = {{name for name in dir(lock) if not name.startswith("_redismutex_")}}
    return {{name for name in names if not (name.startswith("__") and name.endswith("__"))}}

taken = names_of(theirs(client, KEY))
if HOW == "patched":
    redismutex.patch_redis_py()
    base = theirs
else:
    base = redismutex.aio.Lock if IS_ASYNC else redismutex.Lock
ours = names_of(base(client, KEY))
free = sorted(ours.union({NAMES.split()}) - taken)

def constructor(before, after):
    def init(self, *args, **kwargs):
        vars_set(self, before)
        base.__init__(self, *args, **kwargs)
        vars_set(self, after)
    return {{"__init__": init}}

def vars_set(lock, names):
    for name in names:
        setattr(lock, name, VALUE)

def ways(name):
    '''The bases and the members of a subclass, for each way to give `name` a value.'''
    def mixin(member):
        return type("Mixin", (), {{name: member}})
    stored = property(lambda self: self.stored, lambda self, value: setattr(self, "stored", value))
    members = {{"class": VALUE, "method": lambda self: VALUE, "property": property(lambda self: VALUE)}}
    yield "after", (base,), constructor([], [name])
    if name not in ours:
        yield "class", (base,), {{name: VALUE}}
        return
    yield "before", (base,), constructor([name], [])
    yield "slot", (base,), {{"__slots__": (name,), **constructor([name], [])}}
    yield "setter", (base,), {{name: stored, **constructor([], [name])}}
    yield "setter of a later mixin", (base, mixin(stored)), constructor([name], [])
    for way, member in members.items():
        yield way, (base,), {{name: member}}
        yield way + " of a later mixin", (base, mixin(member)), {{}}

async def done(outcome):
    return await outcome if inspect.isawaitable(outcome) else outcome

def value_of(lock, name):
    value = getattr(lock, name)
    return value() if inspect.ismethod(value) else value

async def check(name, lock):
    assert isinstance(lock, (redismutex.Lock, redismutex.aio.Lock))
    async with contextlib.AsyncExitStack() as stack:
        await done(stack.enter_async_context(lock) if IS_ASYNC else stack.enter_context(lock))
        assert await done(lock.locked()) and await done(lock.owned())
        assert not lock.timeout or (await done(lock.extend(1)) and await done(lock.reacquire()))
        assert value_of(lock, name) == VALUE
        assert name == "fence" or lock.fence > 0
        assert name == "transport" or lock.transport == "native"
        assert name == "_mutex" or lock._mutex.redis is client
    assert not await done(lock.locked())
    assert value_of(copy.copy(lock), name) == VALUE

async def main():
    global Own
    for name, timeout in zip(free, itertools.cycle([LONG_LEASE, LONG_LEASE, None])):
        for way, bases, members in ways(name):
            Own = type("Own", bases, members)
            try:
                await check(name, Own(client, KEY, timeout, blocking=False))
                if way in ("before", "after", "slot", "class"):
                    loaded = pickle.loads(pickle.dumps(Own(URL, KEY, timeout)))
                    assert value_of(loaded, name) == VALUE and not await done(loaded.locked())
            except Exception as error:
                print(name, way, repr(error))
                await done(client.delete(KEY))
    await done(client.aclose() if IS_ASYNC else client.close())

asyncio.run(main())
"""


@pytest.mark.parametrize(
    ("library", "how"),
    [
        *((library, "patched") for library in ("redis", "redis.asyncio", "valkey", "valkey.asyncio")),
        ("redis", "derived from ours"),
        ("redis.asyncio", "derived from ours"),
    ],
)
def test_subclass_may_use_any_free_name(server, key, library, how):
    ended = run_script(TABLE, server.url, key, library, how)
    assert (ended.returncode, ended.stdout) == (0, ""), ended.stderr


@pytest.mark.parametrize("kind", [Lock, aio.Lock])
async def test_deleted_value_gives_the_name_back(server, key, kind):
    lock = kind(server.url, key, LONG_LEASE)
    lock.fence = None
    assert await done(lock.acquire()) and lock.fence is None
    del lock.fence
    assert lock.fence > 0
    await done(lock.release())


@pytest.mark.parametrize("kind", [Lock, aio.Lock])
async def test_subclass_may_add_a_setter_and_a_deleter_to_our_property(server, key, kind):
    calls = []

    class Sets(kind):
        @kind.fence.setter
        def fence(self, value):
            calls.append(value)

    class Deletes(kind):
        @kind.fence.deleter
        def fence(self):
            calls.append("deleted")

    del Deletes(server.url, key, LONG_LEASE).fence
    lock = Sets(server.url, key, LONG_LEASE)
    lock.fence = None
    assert calls == ["deleted", None]
    assert await done(lock.acquire()) and lock.fence > 0
    await done(lock.release())


FILTERS = f"""
import copy, pickle, sys, redis.lock, redismutex
{LIMITS}
URL, KEY = sys.argv[1:]
redismutex.patch_redis_py()

def refuse_unknown_dunder(name):
    if name.startswith("__") and name not in [*dir(object), "__dict__", "__setstate__"]:
        raise AttributeError(name)

for base, server in (redismutex.Lock, URL), (redis.lock.Lock, redis.from_url(URL)):
    class State(base):
        def __getstate__(self):
            return {{name: value for name, value in vars(self).items() if not name.startswith("__")}}

    class Sets(base):
        def __setattr__(self, name, value):
            refuse_unknown_dunder(name)
            super().__setattr__(name, value)

    class Gets(base):
        def __getattribute__(self, name):
            refuse_unknown_dunder(name)
            return super().__getattribute__(name)

    locks = [copy.copy(State(server, KEY, LONG_LEASE)), Sets(server, KEY, LONG_LEASE), Gets(server, KEY)]
    if server is URL:
        locks.append(pickle.loads(pickle.dumps(State(URL, KEY, LONG_LEASE))))
    for lock in locks:
        with lock:
            assert lock.owned() and lock.fence > 0
"""


def test_subclass_may_filter_dunder_names(server, key):
    ended = run_script(FILTERS, server.url, key)
    assert ended.returncode == 0, ended.stderr
