"""A program that plays caches with and without a tenant in their keys, and prints each wrong cell."""

import asyncio
import sys
import threading
import uuid
from enum import Enum
from typing import NamedTuple

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.conf import settings
from django.core.cache import caches
from django.db.models import TextChoices

from redismutex.django import acache_lock, cache_single_flight
from support.waiting import LONG_LEASE, PATIENCE, PATIENT

store = threading.local()


def with_tenant(text="", *_):
    return f"{getattr(store, 'tenant', 'public')}:{text}"


def join(key, prefix, version):
    return ":".join([str(prefix), str(version), str(key)])


class Text(str):
    def __str__(self):
        return with_tenant()


class Prefix(str, Enum):
    APP = "app"

    def __str__(self):
        return with_tenant()


class Case(NamedTuple):
    function: object = None
    prefix: object = "app"
    key: object = "key"
    version: object = None


class Plain(str, Enum):
    APP = "app"


class Choice(TextChoices):
    APP = "app"


FIXED = {"default keys": Case(), "an enum": Case(prefix=Plain.APP), "TextChoices": Case(prefix=Choice.APP)}
WITH_TENANT = {
    "in the function": Case(with_tenant),
    "in the key": Case(join, key=Text("key")),
    "in the version of the call": Case(join, version=Text("2")),
    "in the prefix": Case(prefix=Text("app")),
    "in an enum as the prefix": Case(prefix=Prefix.APP),
}


async def echo(value):
    return value


async def locked_key(using, case):
    async with acache_lock(case.key, using=using, version=case.version, **PATIENT) as guard:
        return guard.key


async def locks_the_key_of_each_tenant(using, case):
    expected = []
    locked = []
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
            for using, case in {**FIXED, **WITH_TENANT}.items()
        }
    )
    for cases, checks in [
        (WITH_TENANT, [locks_the_key_of_each_tenant]),
        (FIXED, [shares_after_its_request, locks_while_sync_code_waits]),
    ]:
        for using, case in cases.items():
            for check in checks:
                if not asyncio.run(check(using, case)):
                    print(f"{using}: not {check.__name__}")
                    break


if __name__ == "__main__":
    main(sys.argv[1])
