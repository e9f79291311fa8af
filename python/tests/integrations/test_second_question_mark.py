"""A URL with `?` in place of `&` would drop a setting, so it is refused."""

import pytest

from support.processes import run_script

PROGRAM = """
import redis
from redismutex import MutexConfigError, RedisMutex

url, key = {url!r}, {key!r}
{setup}
try:
    work()
except MutexConfigError as error:
    print(error)
"""
MUTEX = "work = lambda: RedisMutex({}).acquire(key).release()"
CELERY = """
from celery import Celery
from redismutex.celery import MutexTask

app = Celery()
app.conf.mutex_conn = url

@app.task(base=MutexTask, mutex_key=key)
def work():
    pass
"""
DJANGO = """
from django.conf import settings
from redismutex.django import with_cache_lock

settings.configure(CACHES=dict(default=dict(BACKEND="django.core.cache.backends.{}", {}=url)))
work = with_cache_lock(key)(lambda: None)
"""
SETUPS = {
    "url": MUTEX.format("url"),
    "client": MUTEX.format("redis.from_url(url)"),
    "client transport": MUTEX.format("redis.from_url(url), transport='client'"),
    "quorum": MUTEX.format("[redis.from_url(url)] * 3"),
    "Celery": CELERY,
    "LOCK_SERVER": DJANGO.format("locmem.LocMemCache", "LOCK_SERVER"),
    "LOCATION": DJANGO.format("redis.RedisCache", "LOCATION"),
}


@pytest.mark.parametrize("way", SETUPS)
def test_second_question_mark_is_refused_without_values(server, key, way):
    url = f"{server.url}&client_name=private?acknowledged_by=1"
    done = run_script(PROGRAM.format(url=url, key=key, setup=SETUPS[way]))
    assert done.returncode == 0, done.stderr
    (line,) = done.stdout.splitlines()
    assert "has a second ?" in line
    assert "write &" in line
    assert "private" not in line + done.stderr
