"""Uses each free name in a subclass of `Lock` in each way, and prints those that fail."""

import asyncio
import contextlib
import copy
import importlib
import inspect
import itertools
import pickle
import sys
import redismutex
import redismutex.aio

from __main__ import LONG_LEASE, NAMES


URL, KEY, LIBRARY, HOW = sys.argv[1:]
IS_ASYNC = LIBRARY.endswith("asyncio")
library = importlib.import_module(LIBRARY)
theirs = importlib.import_module(LIBRARY + ".lock").Lock
client = library.from_url(URL)
VALUE = "the subclass's"


def names_of(lock):
    names = {name for name in dir(lock) if not name.startswith("_redismutex_")}
    return {name for name in names if not (name.startswith("__") and name.endswith("__"))}


taken = names_of(theirs(client, KEY))
if HOW == "patched":
    redismutex.patch_redis_py()
    base = theirs
else:
    base = redismutex.aio.Lock if IS_ASYNC else redismutex.Lock
ours = names_of(base(client, KEY))
free = sorted(ours.union(NAMES) - taken)


def constructor(before, after):
    def init(self, *args, **kwargs):
        vars_set(self, before)
        base.__init__(self, *args, **kwargs)
        vars_set(self, after)

    return {"__init__": init}


def vars_set(lock, names):
    for name in names:
        setattr(lock, name, VALUE)


def ways(name):
    """The bases and the members of a subclass, for each way to give `name` a value."""

    def mixin(member):
        return type("Mixin", (), {name: member})

    stored = property(lambda self: self.stored, lambda self, value: setattr(self, "stored", value))
    members = {"class": VALUE, "method": lambda self: VALUE, "property": property(lambda self: VALUE)}
    yield "after", (base,), constructor([], [name])
    if name not in ours:
        yield "class", (base,), {name: VALUE}
        return
    yield "before", (base,), constructor([name], [])
    yield "slot", (base,), {"__slots__": (name,), **constructor([name], [])}
    yield "setter", (base,), {name: stored, **constructor([], [name])}
    yield "setter of a later mixin", (base, mixin(stored)), constructor([name], [])
    for way, member in members.items():
        yield way, (base,), {name: member}
        yield way + " of a later mixin", (base, mixin(member)), {}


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
        assert lock._redismutex_mutex.redis is client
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
