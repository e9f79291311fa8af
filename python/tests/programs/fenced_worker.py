"""Runs a recipe of the fencing page once for each line `AMOUNT POINT ACTION` on stdin.

At POINT (`read`, `commit` or `never`) it does ACTION (`freeze` or `cancel`). Then it prints `added`,
or the name of the error. Its argument is JSON, with the recipe's text and the servers."""

import json
import signal
import sys
import threading

import psycopg

from redismutex import RedisMutex

# The default database of a site that routes its accounts elsewhere.
OTHER_DATABASE = "postgres"

config = json.loads(sys.argv[1])
recipe = {}
other_connections = []


class Amount:
    """A number that notices when the recipe adds it to the value that was read."""

    def __init__(self, value, point, action):
        self.value = int(value)
        self.point = point
        self.action = action
        self.has_read = False
        self.is_committed = False

    def __radd__(self, stored):
        self.has_read = True
        self.reach("read")
        return stored + self.value

    def reach(self, point):
        if point != self.point:
            return
        if self.action == "cancel":
            raise KeyboardInterrupt
        signal.raise_signal(signal.SIGSTOP)


def commit(connection, real_commit=psycopg.Connection.commit):
    """The driver's commit comes after every check of the lock."""
    if connection.info.dbname == OTHER_DATABASE:
        real_commit(connection)
        return
    # SQLAlchemy commits its databases in any order. This is the one in which a lock in the wrong
    # database ends too early.
    for other in other_connections:
        real_commit(other)
    if amount.has_read:
        amount.reach("commit")
    real_commit(connection)
    amount.is_committed = amount.has_read


class ShopRouter:
    """The default database lacks the account, so it can stand for a replica that lags."""

    def db_for_read(self, model, **hints):
        return "default" if config["routing"] == "replica" else "shop"

    def db_for_write(self, model, **hints):
        return "shop"


def django_caller():
    import django
    from django.conf import settings
    from django.db import models

    cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": config["store"]}
    cache["LOCK_SERVER"] = config["locks"]
    alias = "shop" if config["routing"] else "default"
    databases = {"default": {**config["django"], "NAME": OTHER_DATABASE}}
    databases[alias] = config["django"]
    routers = [ShopRouter()] if config["routing"] else []
    settings.configure(DATABASES=databases, DATABASE_ROUTERS=routers, CACHES={"default": cache})
    django.setup()

    class Account(models.Model):
        balance = models.IntegerField()

        class Meta:
            app_label = "bank"
            db_table = "account"

    return lambda: recipe["deposit"](Account.objects.using(alias).get(pk=7), amount)


def joined_caller():
    from django.db import transaction

    return transaction.atomic(django_caller())


def sqlalchemy_caller():
    from sqlalchemy import create_engine, event, orm

    engine = create_engine(config["database"].replace(":", "+psycopg:", 1))
    other_engine = create_engine(engine.url.set(database=OTHER_DATABASE))
    event.listen(other_engine, "connect", lambda connection, _: other_connections.append(connection))

    class Account(orm.declarative_base()):
        __tablename__ = "account"
        id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
        balance: orm.Mapped[int]

    class RoutingSession(orm.Session):
        def get_bind(self, mapper=None, clause=None):
            return engine if mapper is not None and mapper.class_ is Account else other_engine

    sessions = {
        None: orm.sessionmaker(engine),
        "binds": orm.sessionmaker(other_engine, binds={Account: engine}),
        "get_bind": RoutingSession,
    }

    def call():
        with sessions[config["routing"]]() as session:
            recipe["deposit"](session, session.get(Account, 7), amount)

    return call


def leader_caller():
    mutex = RedisMutex(config["locks"])

    def call():
        stop = threading.Event()

        def advance_once(position):
            stop.set()
            return position + amount

        recipe["run_leader"](mutex, config["database"], stop, advance_once)
        if not amount.is_committed:
            raise RuntimeError("`lead` has logged the error of this step")

    return call


def redis_caller():
    return lambda: recipe["add"](amount)


CALLERS = {
    "django": django_caller,
    "joined": joined_caller,
    "sqlalchemy": sqlalchemy_caller,
    "leader": leader_caller,
    "redis": redis_caller,
}

psycopg.Connection.commit = commit
call = CALLERS[config["caller"]]()
exec(config["text"], recipe)
for line in sys.stdin:
    amount = Amount(*line.split())
    try:
        call()
    except (Exception, KeyboardInterrupt) as error:
        print(repr(error), file=sys.stderr)
        print(type(error).__name__, flush=True)
    else:
        print("added", flush=True)
