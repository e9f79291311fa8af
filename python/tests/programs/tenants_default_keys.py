"""Checks that a cache with default keys never searches for a tenant."""

import asyncio
import sys
from redismutex.django import acache_lock, cache_single_flight, with_cache_lock

from __main__ import KEY, PATIENT


async def work():
    return 1


async def main(using):
    await (await acache_lock(KEY, using=using, **PATIENT)).release()
    await with_cache_lock(KEY, using=using, **PATIENT)(work)()
    flight = cache_single_flight(KEY, using=using, **PATIENT)(work)
    await flight()
    await flight.invalidate()


def note(frame, event, _):
    if event == "call":
        calls.append((frame.f_globals.get("__name__"), frame.f_code.co_name))


for using in ("default", "other", "shards"):
    calls = []
    sys.setprofile(note)
    asyncio.run(main(using))
    sys.setprofile(None)
    modules = {module for module, _ in calls}
    assert not modules & {"redismutex.django._tenants", "redismutex.django._threads"}
    assert ("asgiref.sync", "__call__") not in calls
    assert calls.count(("django.core.cache.backends.base", "default_key_func")) == 4
