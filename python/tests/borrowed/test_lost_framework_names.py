"""What a user sees if APScheduler, Celery, SQLAlchemy, Django, asgiref or anyio renames a borrowed name."""

from __future__ import annotations

import pytest

from redismutex._borrowed import anyio, apscheduler, asgiref, celery, django, sqlalchemy, sqlalchemy_core
from support.borrowed import Row, check_loss, each_name

START_SCHEDULER = """
import asyncio, uuid
from apscheduler.schedulers.asyncio import AsyncIOScheduler

async def main():
    scheduler = AsyncIOScheduler(timezone="UTC")
    try:
        start_in_one_process(scheduler, url, str(uuid.uuid4()))
    finally:
        print("started" if scheduler.running else "stopped")
    scheduler.shutdown()
    await asyncio.sleep(0)

asyncio.run(main())
"""


@each_name(apscheduler)
def test_apscheduler(row, server):
    goes_on = row.borrowed is apscheduler.ASYNCIO_SCHEDULER
    printed = check_loss(
        row,
        server.url,
        imports="from redismutex.apscheduler import start_in_one_process",
        use=START_SCHEDULER,
        outcome="warning" if goes_on else "error",
    )
    assert printed == ["started" if goes_on else "stopped"] * 2


@each_name(celery)
def test_celery(row, server):
    use = """
    @Celery().task(base=MutexTask, mutex_conn=url)
    def one():
        return 1

    assert one() == 1
    """
    if row.borrowed is celery.STATE:
        use = """
        @Celery().task
        @redismutex.with_redismutex(url, str(uuid.uuid4()), on_busy="skip")
        def one():
            return 1

        assert one.apply().get() == 1
        """
    imports = "import uuid, redismutex; from celery import Celery; from redismutex.celery import MutexTask"
    check_loss(row, server.url, imports=imports, use=use, outcome="warning")


@each_name(anyio)
def test_anyio(row, server, key):
    use = f"""
    guard = anyio.run(anyio.to_thread.run_sync, redismutex.RedisMutex(url).acquire, {key!r})
    anyio.run(anyio.to_thread.run_sync, guard.release)
    """
    check_loss(row, server.url, imports="import anyio, redismutex, sqlalchemy", use=use, outcome="warning")


@each_name(sqlalchemy_core)
def test_sqlalchemy_core(row, server, key):
    use = f"import redismutex, sqlalchemy; redismutex.RedisMutex(url).acquire({key!r}).release()"
    check_loss(row, server.url, use=use, outcome="warning")


LOADED_TREE = """
import uuid, redismutex
from sqlalchemy import Column, ForeignKey, Integer, create_engine, orm
from redismutex.sqlalchemy import transaction_lock

class Node(orm.declarative_base()):
    __tablename__ = "node"
    id = Column(Integer, primary_key=True)
    parent_id = Column(ForeignKey("node.id"))
    children = orm.relationship("Node")

engine = create_engine("sqlite://")
Node.metadata.create_all(engine)
with orm.Session(engine) as session, session.begin():
    session.add(Node(id=1))
"""
LOCK_BESIDE_TREE = """
with orm.Session(engine) as session:
    root = session.get(Node, 1, options=[orm.selectinload(Node.children)])
    transaction_lock(session, redismutex.RedisMutex(url), str(uuid.uuid4()))
    assert "children" in vars(root)
"""


@each_name(sqlalchemy)
def test_sqlalchemy(row, server, key):
    if row.borrowed in (sqlalchemy.LISTENERS, sqlalchemy.WATCHED_TRANSACTION):
        use = f"import redismutex, sqlalchemy.orm; redismutex.RedisMutex(url).acquire({key!r}).release()"
        check_loss(row, server.url, use=use, outcome="warning")
        return
    if row.borrowed is sqlalchemy.LOADERS:
        check_loss(row, server.url, imports=LOADED_TREE, use=LOCK_BESIDE_TREE, outcome="warning")
        return
    imports = """
    import asyncio
    from sqlalchemy import create_engine, text
    from sqlalchemy.ext.asyncio import AsyncSession
    from sqlalchemy.orm import Session
    from redismutex import aio
    from redismutex.sqlalchemy import transaction_lock

    with Session(create_engine("sqlite://")) as without_lock:
        without_lock.execute(text("SELECT 1"))
        without_lock.commit()
    """
    use = f"asyncio.run(transaction_lock(AsyncSession(), aio.RedisMutex(url), {key!r}))"
    remove = None
    if row.borrowed is sqlalchemy.UTIL:
        remove = """
        import sqlalchemy.ext.asyncio, sqlalchemy.dialects.sqlite
        for name in ("await_", "await_only"):
            vars(sqlalchemy.util).pop(name, None)
        """
    check_loss(row, server.url, imports=imports, use=use, outcome="error", remove=remove)


# Django's apps are not set up yet, so that the plain lock before each use watches no transaction.
SITE = """
import asyncio, uuid, django, redismutex
from django.conf import settings
from django.core.cache import caches
from django.db import connection, transaction
from redismutex.django import acache_lock, cache_client, cache_lock

cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url}
settings.configure(
    CACHES={"default": cache, "tenants": {**cache, "KEY_FUNCTION": lambda key, *_: f"{connection.alias}:{key}"}},
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
)
key = str(uuid.uuid4())

async def lock_in_task(using):
    async with acache_lock(key, using=using):
        pass
"""

PLAIN_LOCK = "django.setup(); redismutex.RedisMutex(url).acquire(key).release()"
CACHE_LOCK = "cache_lock(key).release()"
JOINED_LOCK = "with transaction.atomic(), cache_lock(key, atomic=True): pass"
DATABASE = ["django.db.backends", "django.db.transaction"]

DJANGO_CASES = {
    django.ATOMIC_CONNECTION: {
        "use": "with cache_lock(key, atomic=True): pass",
        "outcome": "error",
        "within": DATABASE,
    },
    django.JOINED_CONNECTION: {"use": JOINED_LOCK, "outcome": "error", "within": DATABASE},
    django.ATOMIC_BLOCK: {"use": JOINED_LOCK, "outcome": "error"},
    django.WATCHED_CONNECTION: {"use": PLAIN_LOCK, "outcome": "warning"},
    django.WATCHED_CURSOR: {"use": PLAIN_LOCK, "outcome": "warning"},
    django.WATCHED_BLOCK: {"use": PLAIN_LOCK, "outcome": "warning"},
    django.ISOLATION: {
        # SQLite's connection has no such attribute, so it can pose as a PostgreSQL without it.
        "remove": "from django.db.backends.sqlite3.base import DatabaseWrapper as DB; DB.vendor = 'postgresql'",
        "use": f"connection.settings_dict['OPTIONS']['isolation_level'] = None\n{JOINED_LOCK}",
        "outcome": "warning",
    },
    django.CACHES: {
        # The word is too common to be renamed. Django needs it only to make a cache.
        "remove": "pass",
        "use": f"caches['default']; type(caches).settings = property(); {CACHE_LOCK}",
        "outcome": "error",
    },
    django.REDIS_CACHE: {"use": CACHE_LOCK, "outcome": "error"},
    django.CACHE_MODULE: {"use": "asyncio.run(lock_in_task('default'))", "outcome": "warning"},
    django.LAZY_OBJECT: {
        "use": "redismutex.RedisMutex(cache_client(raw_keys=True)).acquire(key).release()",
        "outcome": "warning",
    },
}


@pytest.mark.slow
@each_name(django)
def test_django(row, server):
    check_loss(row, server.url, imports=SITE, **DJANGO_CASES[row.borrowed])


@each_name(asgiref)
def test_asgiref(row, server):
    # A cache with default keys needs no tenant, and so nothing of asgiref.
    imports = SITE + "asyncio.run(lock_in_task('default'))"
    case = {"outcome": "error"}
    if row.borrowed is asgiref.ASYNCIO:
        case["remove"] = "import asyncio; del asyncio._set_running_loop"
    elif row.borrowed is asgiref.SHARED_EXECUTOR:
        case = {"outcome": "warning", "within": ["concurrent.futures"]}
    check_loss(row, server.url, imports=imports, use="asyncio.run(lock_in_task('tenants'))", **case)


def test_django_before_4_1_locks_in_a_transaction_of_its_own(server):
    """It has no `atomic_blocks`, which only a lock that joins a transaction needs."""
    row = Row(django.JOINED_CONNECTION, "atomic_blocks")
    use = f"with cache_lock(key, atomic=True): print('locked')\n{JOINED_LOCK}"
    assert check_loss(row, server.url, imports=SITE, use=use, outcome="error") == ["locked"] * 2
