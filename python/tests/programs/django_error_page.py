"""Prints the frames that Django's error page shows for each way to fail."""

import asyncio
import os
import sys
from django.conf import settings
from django.views.debug import ExceptionReporter
from redismutex import with_redismutex
from redismutex.django import acache_lock, cache_client, cache_lock, cache_single_flight, with_cache_lock

settings.DEBUG, settings.SECRET_KEY = True, "test"
calls = [lambda: cache_lock("key"), lambda: cache_lock("key", transport="client")]
calls += [lambda: cache_lock("key", using="dummy", atomic=True), lambda: asyncio.run(view())]


async def view():
    await acache_lock("key", using="dummy")


for decorator in (
    with_cache_lock("key"),
    cache_single_flight(lambda *_: "key", using="dummy"),
    with_cache_lock("key", using="other", transport="client"),
    with_redismutex(cache_client(), "key"),
    with_redismutex(os.environ["TEST_URL"], "key"),
    with_redismutex(os.environ["TEST_URL"] + "?nonsense=1", "key"),
    with_redismutex("x" + os.environ["TEST_URL"], "key"),
):
    calls.append(decorator(print))


def frames(call):
    try:
        call()
    except Exception:
        return ExceptionReporter(None, *sys.exc_info()).get_traceback_data()["frames"]


for number, call in enumerate(calls):
    for frame in frames(call):
        print(number, frame["function"], frame["exc_cause"], frame["vars"])
