"""A Django site whose views work under a renewed lock and record their process."""

import asyncio
import os
import time
import redis.asyncio
import redismutex
from django.conf import settings
from django.core.cache import cache
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

redismutex.patch_redis_py(renew=True)
backend = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": os.environ["URL"]}
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="test", CACHES={"default": backend})


def in_thread(request, key, timeout, work):
    try:
        with cache.lock(key, timeout=timeout):
            cache.set(f"{key}:holder", os.getpid())
            time.sleep(work)
    except redis.exceptions.LockNotOwnedError:
        return HttpResponse("lost")
    return HttpResponse("done")


async def in_task(request, key, timeout, work):
    try:
        async with redis.asyncio.from_url(os.environ["URL"]) as client, client.lock(key, timeout=timeout):
            await cache.aset(f"{key}:holder", os.getpid())
            await asyncio.sleep(work)
    except redis.exceptions.LockNotOwnedError:
        return HttpResponse("lost")
    return HttpResponse("done")


urlpatterns = [path(f"{view.__name__}/<key>/<int:timeout>/<int:work>", view) for view in (in_thread, in_task)]
application = get_wsgi_application()
