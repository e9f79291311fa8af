"""Prints the CPU time of a call of each integration, beside the same work with its peer.

Run `taskset -c 1 python python/bench/integrations.py` on Linux, with an optimized build of this
package, Celery, Django and SQLAlchemy. The table is in docs/internals/benchmarks.md.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

import celery
import django
import redis
import sqlalchemy
from celery.app.trace import build_tracer
from django.conf import settings
from django.core.cache import cache
from django.db import connection, transaction
from sqlalchemy.orm import Session

from redismutex import RedisMutex
from redismutex.celery import MutexTask
from redismutex.django import cache_lock, cache_single_flight
from redismutex.sqlalchemy import transaction_lock
from support.servers import Server

CALLS = 200
LEASE_SECONDS = 60
CREATE = "create table counter as select 0 as n"
UPDATE = "update counter set n = n + 1"

Call = Callable[[], object]


class Row(NamedTuple):
    name: str
    ours: Call
    peer_name: str
    peer: Call


def celery_rows(url: str, client: redis.Redis) -> list[Row]:
    app = celery.Celery(broker="memory://")

    @app.task(base=MutexTask, mutex_conn=url)
    def ours(number: int) -> None:
        pass

    @app.task
    def peer(number: int) -> None:
        with client.lock(f"task:{number}", timeout=LEASE_SECONDS):
            pass

    def delivering(name: str) -> Call:
        """What a worker calls once it has decoded a message."""
        trace = build_tracer(name, app.tasks[name], app=app, propagate=True)

        def deliver() -> None:
            task_id = str(uuid.uuid4())
            trace(task_id, (1,), {}, {"id": task_id, "delivery_info": {}})

        return deliver

    return [Row("`MutexTask`", delivering(ours.name), "redis-py", delivering(peer.name))]


def django_rows(url: str, client: redis.Redis) -> list[Row]:
    settings.configure(
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url}},
    )
    django.setup()
    connection.cursor().execute(CREATE)

    def around() -> None:
        with cache_lock("row"), transaction.atomic():
            connection.cursor().execute(UPDATE)

    def atomic() -> None:
        with cache_lock("row", atomic=True):
            connection.cursor().execute(UPDATE)

    def peer() -> None:
        with client.lock("django", timeout=LEASE_SECONDS), transaction.atomic():
            connection.cursor().execute(UPDATE)

    def page() -> str:
        return "x" * 2000

    flight = cache_single_flight("page", ttl=3600)(page)
    return [
        Row("`cache_lock`", around, "redis-py", peer),
        Row("`atomic=True`", atomic, "redis-py", peer),
        Row("`cache_single_flight`, hit", flight, "`get_or_set`", lambda: cache.get_or_set("page", page, 3600)),
    ]


def sqlalchemy_rows(url: str, client: redis.Redis) -> list[Row]:
    engine = sqlalchemy.create_engine("sqlite://")
    with engine.begin() as database:
        database.exec_driver_sql(CREATE)
    mutex = RedisMutex(url)
    update = sqlalchemy.text(UPDATE)

    def ours() -> None:
        with Session(engine) as session, session.begin():
            transaction_lock(session, mutex, "session")
            session.execute(update)

    def peer() -> None:
        with client.lock("sqlalchemy", timeout=LEASE_SECONDS), Session(engine) as session, session.begin():
            session.execute(update)

    return [Row("`transaction_lock`", ours, "redis-py", peer)]


def cpu_microseconds(call: Call, admin: redis.Redis) -> float:
    """The time of this process and the server for one call."""

    def used() -> float:
        server = admin.info("cpu")
        return time.process_time() + float(server["used_cpu_user"] + server["used_cpu_sys"])

    before = used()
    for _ in range(CALLS):
        call()
    return (used() - before) / CALLS * 1e6


def measure(row: Row, admin: redis.Redis, rounds: int) -> str:
    ours: list[float] = []
    peer: list[float] = []
    turns = [(row.ours, ours), (row.peer, peer)]
    for call, _ in turns:
        # The first calls connect, and load the scripts.
        cpu_microseconds(call, admin)
    for _ in range(rounds):
        for call, times in turns:
            times.append(cpu_microseconds(call, admin))
        # The machine's speed drifts.
        turns.reverse()
    low, ratio, high = statistics.quantiles([own / other for own, other in zip(ours, peer)])
    cells = [
        row.name,
        f"{statistics.median(ours):.0f}",
        row.peer_name,
        f"{statistics.median(peer):.0f}",
        f"**{ratio:.2f}** ({low:.2f}\N{EN DASH}{high:.2f})",
    ]
    return f"| {' | '.join(cells)} |"


def main(rounds: int) -> None:
    server = Server(patient=False)
    try:
        url = f"redis://{server.host}:{server.port}"
        client = redis.Redis.from_url(url)
        admin = server.admin()
        print("| integration | µs | peer | µs | ratio |\n|---|--:|---|--:|--:|")
        for rows in (celery_rows, django_rows, sqlalchemy_rows):
            for row in rows(url, client):
                print(measure(row, admin, rounds), flush=True)
        print(
            f"\nRedis {admin.info()['redis_version']}, redis-py {redis.__version__}, load {os.getloadavg()[0]:.0f}"
        )
    finally:
        server.end()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=21, help="how often to measure (default: 21)")
    main(parser.parse_args().rounds)
