"""The application that docs/guides/testing.md tests. Its own lock server does not exist."""

from pathlib import Path

from celery import Celery
from django.conf import settings

from redismutex import RedisMutex, with_redismutex
from redismutex.celery import MutexTask
from redismutex.django import with_cache_lock

URL = f"unix://{Path(__file__).parent}/absent?longest_lease=15&after_restart=always_pause"

settings.configure(
    CACHES={"default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache", "LOCK_SERVER": URL}},
    CELERY_MUTEX_CONN=URL,
)
mutex = RedisMutex(URL, blocking=False)
locked = with_redismutex(URL, "decorator")
app = Celery("shop", broker="memory://")
app.conf.mutex_conn = URL
django_app = Celery("site", broker="memory://")
django_app.config_from_object("django.conf:settings", namespace="CELERY")


def download():
    pass


def import_feed():
    with mutex.acquire("import"):
        download()


def is_locked(key):
    return mutex.locked(key)


FUNCTIONS_BY_KEY = {
    "decorator": locked(is_locked),
    "task": app.task(base=MutexTask, mutex_key="task", shared=False)(is_locked),
    "django-task": django_app.task(base=MutexTask, mutex_key="django-task", shared=False)(is_locked),
    ":1:cache": with_cache_lock("cache")(is_locked),
}
