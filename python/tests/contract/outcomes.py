"""The process that `test_outcomes` disturbs. It works under a lock through every interface at once,
and prints what each caller gets. It is a process of its own because it configures Django."""

import asyncio
import json
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import celery
import django
import redis
import redis.asyncio
from django.conf import settings
from sqlalchemy.orm import Session

import redismutex
from contract.interfaces import COMMANDS, PYTHON, Caller, within
from redismutex import LockLost, MutexUnavailableError, aio
from redismutex.celery import MutexTask
from redismutex.django import acache_lock, cache_lock, with_cache_lock
from redismutex.sqlalchemy import transaction_lock
from support.waiting import done, finish

#: The settings that change how a lock ends, and the interfaces that are also tried with them.
VARIANTS = {
    "on_lost=log": ({"on_lost": "log"}, ["acquire", "once", "single flight"]),
    "no wait for the release": ({"wait_for_release": False}, ["acquire"]),
    "reentrant": ({"reentrant": True}, ["acquire_all"]),
}
#: The interfaces that are also tried with an explicit release instead of a block.
EXPLICIT = ["acquire", "acquire_lock", "acquire_all", "Lock"]


async def mutex_as_block(caller, key, wait, body):
    mutex = caller.mutex(wait)
    await done(mutex.acquire_lock(key))
    await within(mutex, partial(body, None))


async def django_block(caller, key, wait, body):
    lock = acache_lock if caller.api is aio else cache_lock
    await within(lock(key, **caller.options(wait)), partial(body, None))


async def django_atomic(caller, key, wait, body):
    with cache_lock(key, atomic=True, **caller.options(wait)):
        await body(None)


async def django_decorator(caller, key, wait, body):
    await done(with_cache_lock(key, **caller.options(wait))(caller.callback(body))(None))


async def sqlalchemy(caller, key, wait, body):
    with Session() as session, session.begin():
        transaction_lock(session, caller.mutex(wait), key)
        await body(None)


async def celery_task(caller, key, wait, body):
    app = celery.Celery(key, broker="memory://", set_as_current=False)
    options = {"mutex_conn": caller.server, "mutex_key": key, "mutex_settings": caller.options(wait)}

    @app.task(base=MutexTask, shared=False, **options)
    def task():
        finish(body(None))

    task.apply().get(disable_sync_subtasks=False)


def rows(url):
    """Yields the words that name a row, of which the interface is the first, its function and its caller."""
    for api, face, library in (redismutex, "threads", redis), (aio, "asyncio", redis.asyncio):
        for transport in "native", "client":
            for name, interface in PYTHON.items():
                # A `Lock` without a timeout is always renewed, and takes no such setting.
                renewal = {} if name.startswith("Lock") else {"renew": True}
                forms = {"plain": {}} | {form: more for form, (more, names) in VARIANTS.items() if name in names}
                if name in EXPLICIT:
                    forms["explicit"] = {}
                for form, more in forms.items():
                    options = {"transport": transport, **renewal, **more}
                    caller = Caller(api, library.from_url(url), options, uses_block=form != "explicit")
                    yield (name, form, face, transport), interface.hold, caller
        others = {"with mutex": mutex_as_block, "Django block": django_block, "Django decorator": django_decorator}
        if api is redismutex:
            others["Django atomic"] = django_atomic
            others["SQLAlchemy"] = sqlalchemy
            others["Celery"] = celery_task
        for name, hold in others.items():
            yield (name, "plain", face, "native"), hold, Caller(api, url, {"renew": True})
    for name, interface in COMMANDS.items():
        yield (f"redismutex {name}", "plain"), interface.hold, Caller(None, [url], {})
    yield ("redismutex run", "min_hold"), COMMANDS["run"].hold, Caller(None, [url], {"min_hold": 1})


def outcome_of(error):
    """As a caller tells them apart who follows docs/reference/errors.md."""
    if isinstance(error, (LockLost, redis.exceptions.LockNotOwnedError)):
        return "lost"
    return "unavailable" if isinstance(error, MutexUnavailableError) else repr(error)


def main(url, wait, lease, leases, left_out):
    settings.configure(
        CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url}},
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    )
    django.setup()
    may_end = threading.Event()

    def call(words, hold, caller, has_begun):
        runs = 0

        async def work(_):
            nonlocal runs
            runs += 1
            has_begun.set()
            await done(asyncio.to_thread(may_end.wait) if caller.api is aio else may_end.wait())

        caller = caller._replace(expiry=leases.get(words[0], lease))
        try:
            (asyncio.run if caller.api is aio else finish)(hold(caller, f"job:{uuid.uuid4()}", wait, work))
        except Exception as error:
            return words, runs, outcome_of(error)
        finally:
            has_begun.set()
        return words, runs, "result"

    cells = [(words, *rest, threading.Event()) for words, *rest in rows(url) if words[0] not in left_out]
    with ThreadPoolExecutor(len(cells)) as pool:
        calls = [pool.submit(call, *cell) for cell in cells]
        for *_, has_begun in cells:
            has_begun.wait()
        print("working", flush=True)
        sys.stdin.readline()
        may_end.set()
    print(json.dumps([one.result() for one in calls]), flush=True)


if __name__ == "__main__":
    main(**json.loads(sys.argv[1]))
