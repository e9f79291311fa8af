"""A Django site whose view takes a lock, and reports the outcome and its times."""

import os
import time
import uuid
import redis
import redismutex
from django.conf import settings
from django.core.cache import cache
from django.core.wsgi import get_wsgi_application
from django.http import JsonResponse
from django.urls import path

port = int(os.environ["PORT"])
backend = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": f"redis://127.0.0.1:{port}/1"}
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="test", CACHES={"default": backend})
by_host, by_url = redis.Redis(host="127.0.0.1", port=port, db=1), redis.from_url(backend["LOCATION"])
clients = {"host": lambda: by_host, "url": lambda: by_url, "cache": lambda: cache._cache.get_client(write=True)}
lock_class = redismutex.Lock if os.environ["LOCK"] == "redismutex" else None


def work(request, client, key, way):
    name = f"{os.environ['LOCK']}:{client}:{uuid.uuid4() if key == 'own' else key}"
    lock = clients[client]().lock(name, timeout=7, blocking_timeout=1, lock_class=lock_class)
    began, outcome = time.monotonic(), "busy"
    try:
        if lock.acquire(blocking=way == "wait"):
            time.sleep(0.005)
            lock.release()
            outcome = "ok"
    except redis.RedisError as error:
        outcome = type(error).__name__
    return JsonResponse(
        {"client": client, "key": key, "way": way, "began": began, "ended": time.monotonic(), "outcome": outcome}
    )


urlpatterns = [path("<client>/<key>/<way>", work)]
application = get_wsgi_application()
# With --preload, the master connects before it forks.
work(None, "url", "own", "try")
