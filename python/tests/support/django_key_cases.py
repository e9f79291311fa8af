"""A program that plays the caches of `django_key_functions.py`, and prints each wrong cell."""

import asyncio
import sys
import threading
import uuid
from contextlib import nullcontext
from unittest import mock

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.conf import settings
from django.core.cache import caches
from django.core.cache.backends.base import BaseCache
from django.db.models import TextChoices
from django.utils.encoding import force_bytes, smart_str

from redismutex.django import acache_lock, cache_single_flight
from support.django_key_functions import DECEPTIVE, HARMLESS, JOIN, Case, returning, store, with_tenant
from support.waiting import LONG_LEASE, PATIENCE, PATIENT


class Choice(TextChoices):
    APP = "app"


HARMLESS["TextChoices"] = Case(prefix=Choice.APP)
HARMLESS["Django's helpers"] = Case(
    returning("smart_str(force_bytes(key))", smart_str=smart_str, force_bytes=force_bytes)
)
DECEPTIVE["patched make_key"] = Case(
    JOIN, later=mock.patch.object(BaseCache, "make_key", lambda _, key, version: with_tenant(key))
)


async def echo(value):
    return value


async def locked_key(using, case):
    async with acache_lock(case.key, using=using, version=case.version, **PATIENT) as guard:
        return guard.key


async def locks_the_key_of_each_tenant(using, case):
    await locked_key(using, case)
    expected = []
    locked = []
    with case.later or nullcontext():
        for tenant in "ab":
            async with ThreadSensitiveContext():
                await sync_to_async(setattr)(store, "tenant", tenant)
                expected.append(await sync_to_async(caches[using].make_key)(case.key, case.version))
                locked.append(await locked_key(using, case))
    assert expected[0] != expected[1], f"{using} has no tenant"
    return locked == expected


async def shares_after_its_request(using, case):
    """After an upload, uvicorn runs later requests in the context of one that has ended."""
    name = uuid.uuid4().hex
    flight = cache_single_flight(lambda _: name, using=using, ttl=LONG_LEASE, **PATIENT)(echo)
    has_ended = asyncio.Event()

    async def later():
        await has_ended.wait()
        return [await flight(1), await flight(2)]

    async with ThreadSensitiveContext():
        task = asyncio.create_task(later())
    has_ended.set()
    return await task == [1, 1]


async def locks_while_sync_code_waits(using, case):
    has_locked = threading.Event()
    waiter = asyncio.create_task(sync_to_async(has_locked.wait)(PATIENCE))
    await asyncio.sleep(0)
    await locked_key(using, case)
    has_locked.set()
    return await waiter


def main(url):
    cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url}
    settings.configure(
        CACHES={
            using: {**cache, "KEY_FUNCTION": case.function, "KEY_PREFIX": case.prefix}
            for using, case in {**HARMLESS, **DECEPTIVE}.items()
        }
    )
    for cases, checks in [
        (DECEPTIVE, [locks_the_key_of_each_tenant]),
        (HARMLESS, [shares_after_its_request, locks_while_sync_code_waits]),
    ]:
        for using, case in cases.items():
            for check in checks:
                if not asyncio.run(check(using, case)):
                    print(f"{using}: not {check.__name__}")
                    break


if __name__ == "__main__":
    main(sys.argv[1])
