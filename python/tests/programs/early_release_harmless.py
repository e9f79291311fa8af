"""Releases inside transactions that deserve no warning."""

from __main__ import (
    KEY,
    PATIENT,
    Lock,
    RedisMutex,
    atomic,
    client,
    mutex,
    on_commit,
    reentrant,
    sql,
    warns,
    write,
)

for n, options in enumerate([{"limit": 2}, {"shared": True}, {"min_hold": 1}]):
    with warns(0), atomic(), RedisMutex(client, **options, **PATIENT).acquire(f"{KEY}:{n}"):
        with Lock(client, f"{KEY}:lock:{n}", **options):
            write()
with warns(0), atomic():
    mutex.get_or_compute(KEY + "flight", lambda: write() or b"")
with warns(0), reentrant.acquire(KEY), atomic(), reentrant.acquire(KEY):
    write()
with warns(0), atomic(), mutex.acquire_all([KEY, KEY + "b"]) as guard:
    for inner in guard._guard_inner.guards:
        inner.cancel_watch()
    write()
with warns(0), atomic():
    write()
    with mutex.acquire(KEY):
        sql("SELECT * FROM items")
        write("other")
with warns(0), atomic(), mutex.acquire(KEY):
    sql("SELECT * FROM items FOR UPDATE")
    write()
with warns(0), atomic():
    on_commit(mutex.acquire(KEY).release)
    write()
with warns(0):
    guard, block = mutex.acquire(KEY), atomic()
    block(write)()
    block(guard.release)()

from django.test import TestCase

TestCase.setUpClass()
with TestCase.captureOnCommitCallbacks() as callbacks:
    with warns(0), mutex.acquire(KEY):
        write()
        atomic(write)()
    with warns(0), atomic(), mutex.acquire(KEY):
        write()
assert callbacks == []
