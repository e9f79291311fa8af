"""Sets up Django with two databases, and defines `warns` for the script that follows.

No lock waits for a commit here, so each one that would have to causes the warning.
"""

# The script that follows uses these imports too.
# ruff: noqa: F401

import gc
import logging.handlers
import pickle
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
import django
import redis
from django.conf import settings
from django.db import connection, connections
from django.db.transaction import atomic, on_commit, set_rollback
from redismutex import Lock, LockLost, RedisMutex, _log, with_redismutex
from redismutex._borrowed import django as django_internals
from redismutex._holding.commits import watch
from redismutex.django import cache_lock

from __main__ import DATABASE, KEY, PATIENT, URL


client = redis.Redis.from_url(URL)
mutex, reentrant = RedisMutex(client, **PATIENT), RedisMutex(client, reentrant=True, **PATIENT)
mutex.acquire(KEY).release()  # Django is imported, but has no settings yet.
settings.configure(
    DATABASES={"default": DATABASE, "other": dict(DATABASE)},
    CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}},
)
django.setup()
gc.disable()
watch._LONGEST_SECONDS = watch._SHORTEST_SECONDS = watch._AFTER_UPDATE_SECONDS = 0
log = logging.handlers.BufferingHandler(1000)
logging.getLogger("redismutex").addHandler(log)


def sql(text, using="default"):
    with connections[using].cursor() as cursor:
        cursor.execute(text)


def write(using="default"):
    sql("INSERT INTO items VALUES (1)", using)


def in_thread(work):
    with ThreadPoolExecutor(1) as pool:
        pool.submit(work).result()


@contextmanager
def warns(count, remedy="atomic=True"):
    _log.state = _log.LogState()
    log.flush()
    yield
    found = [one.getMessage() for one in log.buffer if "before its transaction" in one.msg]
    assert len(found) == count and all(KEY in one and remedy in one for one in found), found
    assert not any(db.execute_wrappers for db in connections.all())


sql("CREATE TABLE items (n int)")
