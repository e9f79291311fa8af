"""The code that stands before a cell's program: that of its language, then that of its framework."""

from support.waiting import PATIENCE

PYTHON = """
import asyncio, contextlib, gc, os, subprocess, sys, threading, time, warnings
from habits.rival import KEY, URL, awork, is_free, work
from redismutex import *
from support.waiting import LONG_LEASE, PATIENCE, PATIENT

mutex = RedisMutex(URL, renew=True, **PATIENT)
amutex = aio.RedisMutex(URL, renew=True, **PATIENT)
locked = with_redismutex(URL, KEY, renew=True, **PATIENT)

def handed_over():
    guard = RedisMutex(URL, **PATIENT).acquire(KEY)
    guard.leak()
    return guard.value
"""

BASH = f"""
export REDISMUTEX_URL=$URL
printf '%s\\n' '#!/bin/sh' 'exec "$PYTHON" -m habits.rival "$@"' >work
chmod +x work

wait_for_work() {{
    until [ -s "$ATTEMPTS" ] || [ $SECONDS -gt {PATIENCE} ]; do sleep 0.2; done
}}
"""

REDIS = """
import redis, redis.asyncio
client = redis.from_url(URL)
aclient = redis.asyncio.from_url(URL)
"""

DJANGO = """
import django, django.conf
django.conf.settings.configure(
    CACHES={
        "default": {
            "BACKEND": "django.core.cache.backends.redis.RedisCache",
            "LOCATION": URL,
            "KEY_FUNCTION": lambda key, prefix, version: key,
        }
    },
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates"}],
)
django.setup()
from django import db, dispatch, http, template
from redismutex.django import *
saved = dispatch.Signal()
"""

SQLALCHEMY = """
import sqlalchemy, sqlalchemy.orm
from redismutex.sqlalchemy import transaction_lock
Session = sqlalchemy.orm.sessionmaker(sqlalchemy.create_engine("sqlite://"))
"""

PLAIN_CELERY = """
import celery, celery.signals, flask
app = celery.Celery(broker="memory://in-process")
app.conf.update(mutex_conn=URL, broker_connection_retry_on_startup=True)
site = flask.Flask("site")

def in_context(self, *args):
    with site.app_context():
        return self.run(*args)

class FlaskTask(celery.Task):
    __call__ = in_context

def in_worker(*args):
    # Celery warns if it runs as root, which is no message about the lock.
    warnings.simplefilter("ignore", celery.exceptions.SecurityWarning)
    app.send_task("job", args)
    celery.signals.task_postrun.connect(lambda **_: os._exit(0), weak=False)
    app.Worker(pool="solo", quiet=True, loglevel="WARNING", without_mingle=True, without_gossip=True).start()
"""
CELERY = "from redismutex.celery import MutexTask" + PLAIN_CELERY

FLASK = """
import flask
app = flask.Flask("site")

def get():
    return app.test_client().get("/").data
"""

FASTAPI = """
import fastapi
# Starlette's remarks about its test client are no messages about the lock.
with warnings.catch_warnings(record=True):
    import fastapi.testclient
app = fastapi.FastAPI()

def get():
    fastapi.testclient.TestClient(app).get("/")
"""

CLICK = """
import click
group = click.Group()
"""
