"""Django's async entries make the cache key in the thread that knows the tenant."""

import pytest

from support.celery_worker import Worker
from support.django_project import Project
from support.waiting import LIMITS, LONG_LEASE, PATIENCE


@pytest.fixture
def project(server, tmp_path):
    return Project(tmp_path, server.url)


# Keeps the tenant in `store`, which for django-tenants is the database connection of the thread.
TENANTS = """
import asyncio, contextvars, logging, sys, threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from asgiref.sync import ThreadSensitiveContext, async_to_sync, sync_to_async
from django.conf import settings
from django.core.cache import caches
from django.core.cache.backends.redis import RedisCache
from django.db import connection
from redismutex import single_flight, with_redismutex
from redismutex.django import acache_lock, cache_client, cache_lock, cache_single_flight, with_cache_lock

store = connection

def make_key(key, *_, **__):
    return f"{getattr(store, 'tenant', 'public')}:{key}"

class TenantCache(RedisCache):
    make_key = staticmethod(make_key)

settings.CACHES["subclass"] = {**settings.CACHES["default"], "BACKEND": "__main__.TenantCache"}
for using in ("default", "other", "shards"):
    settings.CACHES[using]["KEY_FUNCTION"] = make_key

def enter(tenant):
    store.tenant = tenant

def under_wsgi(tenant, view):
    enter(tenant)
    return async_to_sync(view)()

def under_asgi(tenant, view):
    async def request():
        async with ThreadSensitiveContext():
            await sync_to_async(enter)(tenant)
            return await view()
    return asyncio.run(request())

def in_own_loop(tenant, view):
    return under_asgi(tenant, sync_to_async(lambda: asyncio.run(view())))

def in_own_loop_behind_middleware(tenant, view):
    return under_asgi(tenant, sync_to_async(lambda: async_to_sync(sync_to_async(lambda: asyncio.run(view())))()))

def in_loop_of_a_pool(tenant, view):
    return under_asgi(tenant, sync_to_async(lambda: asyncio.run(view()), thread_sensitive=False))

def in_script(tenant, view):
    enter(tenant)
    return asyncio.run(view())

def in_plain_thread(tenant, view):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(in_script, tenant, view).result()

def after(step, view):
    async def both():
        await step()
        return await view()
    return both

def in_script_after_a_query(tenant, view):
    return in_script(tenant, after(sync_to_async(lambda: None), view))

def in_script_after_async_to_sync(tenant, view):
    async_to_sync(asyncio.sleep)(0)
    return in_script(tenant, view)

def entered_through_sync_to_async(tenant, view):
    return in_plain_thread("public", after(lambda: sync_to_async(enter)(tenant), view))

def entered_in_the_task(tenant, view):
    async def enter_here():
        enter(tenant)
    return in_plain_thread("public", after(enter_here, view))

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
"""
STORES = {"connection": "", "threading.local": "store = threading.local()"}


@pytest.mark.parametrize("store", STORES)
@pytest.mark.parametrize(
    "serve",
    [
        "under_wsgi",
        "under_asgi",
        "in_own_loop",
        "in_own_loop_behind_middleware",
        "in_loop_of_a_pool",
        "in_script",
        "in_plain_thread",
        "in_script_after_a_query",
        "in_script_after_async_to_sync",
        "entered_through_sync_to_async",
        "entered_in_the_task",
    ],
)
def test_async_entries_make_the_key_of_the_tenant(project, key, serve, store):
    script = f"""
{STORES[store]}
serve, KEY = {serve}, {key!r}

for using in ("default", "other", "shards", "subclass"):
    stored = cache_single_flight(KEY + using, using=using, ttl=LONG_LEASE)(echo)

    def result(tenant, value, invalidates=False):
        async def view():
            if invalidates:
                await stored.invalidate()
            return await stored(value)
        return serve(tenant, view)

    assert [result("a", 1), result("b", 2), result("b", 3, True), result("a", 4)] == [1, 2, 3, 1], using

    async def name():
        async with acache_lock(KEY, using=using, **PATIENT) as guard:
            return guard.key

    assert serve("a", name) == "a:" + KEY
    skip = dict(expiry=LONG_LEASE, blocking=False, on_busy="skip")
    decorators = [with_cache_lock(KEY, using=using, **skip), with_cache_lock(keys=[KEY], using=using, **skip)]
    if using == "shards":
        decorators.append(with_redismutex(cache_client(using), KEY, **skip))
    enter("a")
    with cache_lock(KEY, using=using, **PATIENT):
        for decorator in decorators:
            assert [serve(tenant, decorator(echo)) for tenant in "ab"] == [None, True]
"""
    project.script(LIMITS + TENANTS + script)


@pytest.mark.parametrize("has_middleware", [True, False])
def test_task_that_outlives_its_view_locks_and_warns_once(project, key, has_middleware):
    script = f"""
KEY = {key!r}
logging.basicConfig(stream=sys.stdout)

async def job():
    for using in ("default", "other", "shards", "subclass"):
        async with acache_lock(KEY, using=using, **PATIENT) as guard:
            assert guard.key == "public:" + KEY
        assert await with_cache_lock(KEY, using=using, **PATIENT)(echo)()
        assert await with_cache_lock(keys=[KEY], using=using, **PATIENT)(echo)()
    assert await with_redismutex(cache_client("shards"), KEY, **PATIENT)(echo)()
    enter("b")
    async with acache_lock(KEY, **PATIENT) as guard:
        assert guard.key == "b:" + KEY

left_running("a", job, {has_middleware})
"""
    (line,) = project.script(LIMITS + TENANTS + script).splitlines()
    assert "has outlived its request" in line


def test_task_that_outlives_its_view_shares_no_result_behind_middleware(project, key):
    script = f"""
KEY = {key!r}
stored = cache_single_flight(KEY, ttl=LONG_LEASE)(echo)
for job in (stored, stored.invalidate, single_flight(cache_client("shards"), KEY)(echo)):
    try:
        left_running("a", job)
    except RuntimeError as error:
        print(error)

def follow_remedy(tenant):
    async def job():
        enter(tenant)
        return await stored(tenant)
    return left_running(tenant, job, start=lambda work: contextvars.Context().run(asyncio.create_task, work))

assert list(map(follow_remedy, "ab")) == ["a", "b"]
"""
    assert project.script(LIMITS + TENANTS + script).count("contextvars.Context()") == 3


def test_task_that_outlives_its_view_keeps_a_tenant_in_a_context_variable(project, key):
    script = f"""
from asgiref.local import Local
store = Local()
stored = cache_single_flight({key!r}, ttl=LONG_LEASE)(echo)
assert [left_running(tenant, lambda: stored(tenant), has_middleware=False) for tenant in "ab"] == ["a", "b"]
"""
    project.script(LIMITS + TENANTS + script)


@pytest.mark.parametrize("serve", ["under_wsgi", "under_asgi", "in_script", "entered_through_sync_to_async"])
def test_key_function_that_demands_a_tenant(project, key, serve):
    script = f"""
def strict_key(key, *_):
    if getattr(store, "tenant", "public") == "public":
        raise RuntimeError("no tenant")
    return make_key(key)

settings.CACHES["default"]["KEY_FUNCTION"] = strict_key
stored = cache_single_flight({key!r}, ttl=LONG_LEASE)(echo)
for tenant in ("a", "b", "public"):
    try:
        print({serve}(tenant, partial(stored, tenant)))
    except RuntimeError as error:
        print(error)
"""
    assert project.script(LIMITS + TENANTS + script) == "a\nb\nno tenant\n"


def test_tenant_of_the_thread_wins_over_another_with_one_warning(project, key):
    script = f"""
logging.basicConfig(stream=sys.stdout)

async def name():
    async with acache_lock({key!r}, **PATIENT) as guard:
        return guard.key

assert in_script("a", after(sync_to_async(lambda: None), name)).startswith("a:")
print("no conflict")
for tenant in "bc":
    assert in_script("a", after(partial(sync_to_async(enter), tenant), name)).startswith("a:")
"""
    first, second = project.script(LIMITS + TENANTS + script).splitlines()
    assert first == "no conflict" and "two tenants" in second


def test_key_does_not_wait_for_a_shared_thread_that_its_caller_has_not_used(project, key):
    script = f"""
from asgiref.sync import SyncToAsync
stored = cache_single_flight({key!r}, ttl=LONG_LEASE)(echo)
has_ended = threading.Event()
blocker = SyncToAsync.single_thread_executor.submit(has_ended.wait, PATIENCE)
assert in_script("a", after(stored, stored)) and not blocker.done()
has_ended.set()
"""
    project.script(LIMITS + TENANTS + script)


def test_celery_task_with_its_own_loop_keeps_tenants_apart(server, tmp_path, key):
    tasks = f"""
import asyncio, threading
from django.conf import settings
from redismutex.django import cache_single_flight

local = threading.local()
settings.configure(CACHES={{"default": {{
    "BACKEND": "django.core.cache.backends.redis.RedisCache",
    "LOCATION": {server.url!r},
    "KEY_FUNCTION": lambda key, *_: f"{{getattr(local, 'tenant', 'public')}}:{{key}}",
}}}})

@cache_single_flight({key!r}, ttl={LONG_LEASE})
async def stored(value):
    return value

@app.task
def report(tenant):
    local.tenant = tenant
    return asyncio.run(stored(tenant))
"""
    with Worker(tmp_path, tasks, server.port, server.url, processes=1) as worker:
        assert [worker.send("report", tenant).get(PATIENCE) for tenant in "ab"] == ["a", "b"]


def test_cache_without_a_key_function_needs_no_thread(project, key):
    script = f"""
import asyncio
from asgiref.sync import SyncToAsync
from redismutex.django import acache_lock

async def main():
    for using in ("default", "other", "shards"):
        await (await acache_lock({key!r}, using=using)).release()

del SyncToAsync.__call__
asyncio.run(main())
"""
    project.script(script)
