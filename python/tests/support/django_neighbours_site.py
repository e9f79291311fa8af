"""A Django site with the one neighbour that TEST_NEIGHBOUR names: tenants, a second database or an
ORM cache. Importing it configures Django, so only child processes do."""

import asyncio
import json
import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import django
import redis
from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.cache.backends.redis import RedisCache
from django.core.wsgi import get_wsgi_application
from django.db import connection, connections, models, transaction
from django.http import HttpResponse
from django.urls import path

from redismutex.django import acache_lock, cache_lock, cache_single_flight
from support.waiting import LONG_LEASE, PATIENT

URL, NEIGHBOUR = os.environ["TEST_URL"], os.environ["TEST_NEIGHBOUR"]
DEFAULT, SHOP = json.loads(os.environ["TEST_DATABASES"])
MIDDLEWARE = os.environ["TEST_MIDDLEWARE"].split()
CACHE = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}
# An invalidation or a commit takes this long, so that a lock which ends before it loses updates.
LATENCY_SECONDS = 0.02


class SlowCache(RedisCache):
    def set_many(self, *args, **kwargs):
        time.sleep(LATENCY_SECONDS)
        return super().set_many(*args, **kwargs)


class SlowClient(redis.Redis):
    def evalsha(self, *args):
        time.sleep(LATENCY_SECONDS)
        return super().evalsha(*args)


class ShopRouter:
    def db_for_read(self, model, **hints):
        return "shop"

    db_for_write = db_for_read


SETTINGS = {
    "tenants": {
        "INSTALLED_APPS": ["django_tenants", "django.contrib.contenttypes", "support"],
        "SHARED_APPS": ["django_tenants", "django.contrib.contenttypes", "support"],
        "TENANT_APPS": ["support"],
        "TENANT_MODEL": "support.Tenant",
        "TENANT_DOMAIN_MODEL": "support.Domain",
        "MIDDLEWARE": ["django_tenants.middleware.main.TenantMainMiddleware", *MIDDLEWARE],
        "DATABASES": {"default": {**DEFAULT, "ENGINE": "django_tenants.postgresql_backend"}},
        "DATABASE_ROUTERS": ["django_tenants.routers.TenantSyncRouter"],
        "CACHES": {"default": {**CACHE, "KEY_FUNCTION": "django_tenants.cache.make_key"}},
    },
    "databases": {
        "DATABASES": {"default": DEFAULT, "shop": {**SHOP, "ATOMIC_REQUESTS": True}},
        "DATABASE_ROUTERS": [ShopRouter()],
    },
    "cachalot": {
        "INSTALLED_APPS": ["cachalot", "support"],
        "CACHES": {"default": CACHE, "rows": {**CACHE, "BACKEND": f"{__name__}.SlowCache"}},
        "CACHALOT_CACHE": "rows",
    },
    "cacheops": {
        "INSTALLED_APPS": ["cacheops", "support"],
        "CACHEOPS": {"support.*": {"ops": "all", "timeout": LONG_LEASE}},
        "CACHEOPS_REDIS": URL,
        "CACHEOPS_CLIENT_CLASS": f"{__name__}.SlowClient",
    },
}
COMMON = {"CACHES": {"default": CACHE}, "DATABASES": {"default": {**DEFAULT, "ATOMIC_REQUESTS": True}}}
settings.configure(ALLOWED_HOSTS=["*"], ROOT_URLCONF=__name__, SECRET_KEY="test", **COMMON | SETTINGS[NEIGHBOUR])
django.setup()


class Order(models.Model):
    id = models.IntegerField(primary_key=True)
    paid = models.IntegerField()

    class Meta:
        app_label = "support"
        db_table = "orders"


if NEIGHBOUR == "tenants":
    from django_tenants.models import DomainMixin, TenantMixin
    from django_tenants.utils import tenant_context

    class Tenant(TenantMixin):
        auto_create_schema = False

    class Domain(DomainMixin):
        pass

    with connection.schema_editor() as editor:
        editor.create_model(Tenant)
        editor.create_model(Domain)
    for name in "ab":
        Domain.objects.create(domain=name, tenant=Tenant.objects.create(schema_name=name))
    connections.close_all()


def add_one():
    order = Order.objects.get(pk=1)
    time.sleep(LATENCY_SECONDS)
    order.paid += 1
    order.save()


def locked(request):
    """The query names the `database` of the block, and may ask for an `outer` block around it."""
    outer = cache_lock(f"own:{id(request)}", atomic=True, **PATIENT) if "outer" in request.GET else nullcontext()
    with outer, cache_lock("order:1", atomic=request.GET.get("database", True), **PATIENT):
        add_one()
    time.sleep(LATENCY_SECONDS)
    return HttpResponse()


@transaction.non_atomic_requests
def owning(request):
    return locked(request)


@transaction.non_atomic_requests
def read(request):
    """Fills an ORM cache."""
    with cache_lock("order:1", atomic=True, **PATIENT):
        return HttpResponse(Order.objects.get(pk=1).paid)


async def awaited(request):
    async with acache_lock("order:1", **PATIENT):
        await sync_to_async(add_one)()
    return HttpResponse()


def unlocked(request):
    add_one()
    return HttpResponse()


@cache_single_flight(lambda *_: "host", ttl=LONG_LEASE)
async def stored(value):
    return value


async def flight(request):
    if "invalidate" in request.GET:
        await stored.invalidate(None)
    return HttpResponse(await stored(request.GET["value"]))


def flight_in_own_loop(request):
    return asyncio.run(flight(request))


def flight_in_job(request):
    """Sets the tenant in a thread that asgiref does not know, as a task queue does."""

    def job():
        with tenant_context(request.tenant):
            return flight_in_own_loop(request)

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(job).result()


def flight_in_async_job(request):
    """Sets the tenant where the async ORM sees it."""

    async def job():
        await sync_to_async(lambda: connection.set_tenant(request.tenant))()
        return await flight(request)

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(asyncio.run, job()).result()


def sync_middleware(get_response):
    return lambda request: get_response(request)


left_running = []


async def leave_task(request):
    """The task goes on when `finish_task` is requested."""

    async def job():
        await may_go_on.wait()
        async with acache_lock("order:1", **PATIENT) as guard:
            return f"{guard.key} {await stored(request.tenant.schema_name)}"

    may_go_on = asyncio.Event()
    left_running.append((may_go_on, asyncio.create_task(job())))
    return HttpResponse()


async def finish_task(request):
    may_go_on, task = left_running.pop()
    may_go_on.set()
    return HttpResponse(await task)


VIEWS = [locked, owning, read, awaited, unlocked, leave_task, finish_task]
VIEWS += [flight, flight_in_own_loop, flight_in_job, flight_in_async_job]
urlpatterns = [path(view.__name__, view) for view in VIEWS]
wsgi, asgi = get_wsgi_application(), get_asgi_application()
