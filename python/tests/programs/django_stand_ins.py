"""Takes a first lock beside each stand-in for a part of Django, and prints those that disturb."""

import contextlib
import sys
import warnings
import django
import redismutex
from types import SimpleNamespace
from unittest import mock
from django.conf import settings
from django.core.cache.backends.redis import RedisCache
from redismutex._borrowed import django as borrowed
from redismutex._holding.commits import frameworks

URL, KEY = sys.argv[1:]
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
django.setup()
import django.db.transaction


def first_lock(target, stand_in):
    borrowed.can_watch.cache_clear()
    frameworks.unheard.add("django.db")
    with mock.patch(target, stand_in), warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        redismutex.RedisMutex(URL).acquire(KEY).release()
    if caught or getattr(stand_in, "mock_calls", []) or not borrowed.can_watch():
        print(target, stand_in, [str(it.message) for it in caught])


for name in "transaction", "transaction.atomic", "transaction.Atomic":
    for stand_in in mock.MagicMock(), contextlib.nullcontext:
        first_lock(f"django.db.{name}", stand_in)
first_lock("django.db.connections", {"default": SimpleNamespace()})


class OwnCache(RedisCache):
    _cache = {}


for backend in mock.create_autospec(RedisCache, instance=True), OwnCache(URL, {}):
    backend._cache = {}
    assert borrowed.redis_cache_client(backend) is None
