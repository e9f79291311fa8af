"""Caches with a key for each tenant, and the ways to serve a view, for the script that follows.

Keeps the tenant in `store`, which for django-tenants is the database connection of the thread.
"""

# The script that follows uses these imports too.
# ruff: noqa: F401

import asyncio
import contextvars
import logging
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from asgiref.sync import SyncToAsync, ThreadSensitiveContext, async_to_sync, sync_to_async
from django.conf import settings
from django.core.cache import caches
from django.core.cache.backends.redis import RedisCache
from django.db import connection
from django.utils.functional import lazy
from redismutex import single_flight, with_redismutex
from redismutex.django import acache_lock, cache_client, cache_lock, cache_single_flight, with_cache_lock

store = connection


def make_key(key, *_, **__):
    return f"{getattr(store, 'tenant', 'public')}:{key}"


class TenantCache(RedisCache):
    make_key = staticmethod(make_key)


settings.CACHES["subclass"] = {**settings.CACHES["default"], "BACKEND": "__main__.TenantCache"}
settings.CACHES["lazy"] = {**settings.CACHES["default"], "KEY_PREFIX": lazy(make_key, str)("")}
for using in ("default", "other", "shards"):
    settings.CACHES[using]["KEY_FUNCTION"] = make_key


def enter(tenant):
    store.tenant = tenant


def under_asgi(tenant, view):
    async def request():
        async with ThreadSensitiveContext():
            await sync_to_async(enter)(tenant)
            return await view()

    return asyncio.run(request())


def in_own_loop_behind_middleware(tenant, view):
    return under_asgi(tenant, sync_to_async(lambda: async_to_sync(sync_to_async(lambda: asyncio.run(view())))()))


def in_script(tenant, view):
    enter(tenant)
    return asyncio.run(view())


def after(step, view):
    async def both():
        await step()
        return await view()

    return both


def with_two_tenants(view):
    return in_script("a", after(partial(sync_to_async(enter), "b"), view))


def left_running(tenant, job, has_middleware=True, start=asyncio.create_task):
    async def serve():
        has_answered, tasks = asyncio.Event(), []

        async def view():
            tasks.append(start(after(has_answered.wait, job)()))

        async with ThreadSensitiveContext():
            await sync_to_async(enter)(tenant)
            await (sync_to_async(lambda: async_to_sync(view)()) if has_middleware else view)()
        has_answered.set()
        return await tasks[0]

    return asyncio.run(serve())


async def echo(value=True):
    return value
