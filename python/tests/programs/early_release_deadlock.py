"""Checks the error of a transaction that waits for a lock while others wait for its commit."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from threading import Barrier

from asgiref.sync import async_to_sync, sync_to_async
from django.db import connection
from django.db.transaction import atomic
from redismutex import BlockTimeExceedError, Lock
from redismutex._holding.commits import watch
from redismutex.django import acache_lock, cache_lock, with_cache_lock

from __main__ import KEY, LONG_LEASE, PATIENCE, client, mutex, write

watch._LONGEST_SECONDS = LONG_LEASE
BRIEF = {"expiry": LONG_LEASE, "block_time": 0.2}
FACT = "this transaction still holds"


def write_under(lock, key):
    with lock(key, **BRIEF):
        write()


def write_under_all(key):
    with_cache_lock(keys=[key], **BRIEF)(write)()


@async_to_sync
async def write_in_task(key):
    async with acache_lock(key, **BRIEF):
        await sync_to_async(write)()


def error_of(work, key):
    try:
        work(key)
    except BlockTimeExceedError as error:
        return str(error)
    raise AssertionError(f"{key} was free")


def transfer(work, in_step, first, second):
    with atomic():
        work(first)
        in_step.wait(PATIENCE)
        message = error_of(work, second)
        in_step.wait(PATIENCE)
    connection.close()
    return message


for name, work in {
    "cache": partial(write_under, cache_lock),
    "atomic": partial(write_under, partial(cache_lock, atomic=True)),
    "mutex": partial(write_under, mutex.acquire),
    "keys": write_under_all,
    "task": write_in_task,
}.items():
    keys = [f"{KEY}:{name}:{account}" for account in "ab"]
    with ThreadPoolExecutor(2) as pool:
        messages = list(pool.map(partial(transfer, work, Barrier(2)), keys, reversed(keys)))
    for own, message in zip(keys, messages):
        held = message.partition(FACT)[2]
        assert own in held and "commit" in held and "acquire_all" in held and "keys=" in held, message
        assert message.count("hint:") == 1, message

# Without a write, after the commit, and in a plain block, no lock waits for a commit.
work = partial(write_under, mutex.acquire)
assert Lock(client, f"{KEY}:busy", LONG_LEASE, thread_local=False).acquire(token="rival")
with atomic():
    work(f"{KEY}:committed")
with atomic(), ExitStack() as blocks:
    mutex.acquire(f"{KEY}:read").release()
    blocks.enter_context(mutex.acquire(f"{KEY}:outer"))
    assert FACT not in error_of(work, f"{KEY}:busy")
