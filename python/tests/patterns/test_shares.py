"""Semaphores and read-write locks, over both transports."""

from __future__ import annotations

import asyncio
import os
import pickle
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import celery
import pytest
import redis
import redis.asyncio
from apscheduler.schedulers.background import BackgroundScheduler
from celery.exceptions import Ignore

from redismutex import (
    BlockTimeExceedError,
    LockLost,
    MutexConfigError,
    MutexLockError,
    MutexUnlockError,
    RedisMutex,
    aio,
    with_redismutex,
)
from redismutex.apscheduler import start_in_one_process
from redismutex.celery import MutexTask
from support.host import unix_only
from support.locks import leftovers, renewed
from support.waiting import (
    LONG_LEASE,
    PATIENCE,
    PATIENT,
    SHORT_LEASE,
    end_other_tasks,
    eventually,
    eventually_async,
)


@pytest.fixture
def make(conn, transport):
    return lambda **settings: RedisMutex(conn, transport=transport, **{**PATIENT, **settings})


@pytest.fixture
async def connect_aio():
    clients = []

    def connect(server):
        clients.append(redis.asyncio.Redis(host="127.0.0.1", port=server.port, db=1))
        return clients[-1]

    yield connect
    await end_other_tasks()
    for client in clients:
        await client.connection_pool.disconnect()


@pytest.fixture
def make_aio(server, connect_aio, transport):
    return lambda **settings: aio.RedisMutex(connect_aio(server), transport=transport, **{**PATIENT, **settings})


@pytest.fixture
def pool():
    with ThreadPoolExecutor(4) as pool:
        yield pool


def wait_for_queue(conn, key, length):
    eventually(lambda: conn.zcard(f"redismutex:{{{key}}}:queue") == length)


def test_permits_are_counted_and_shown(make, conn, key):
    mutex = make(limit=3, label="me")
    heavy, light = mutex.acquire(key, permits=2), mutex.try_acquire(key, limit=4)
    assert light.fence > heavy.fence
    assert mutex.try_acquire(key) is None
    with pytest.raises(BlockTimeExceedError):
        mutex.acquire(key, block_time=0)
    holder = mutex.holder(key)
    assert (holder.permits, holder.limit, holder.count) == (3, 3, 2)
    assert {(one.value, one.permits, one.limit, one.fence, one.label) for one in holder.holders} == {
        (heavy.value, 2, 3, heavy.fence, "me"),
        (light.value, 1, 4, light.fence, "me"),
    }
    assert heavy.value not in repr(holder)
    heavy.extend(90)
    heavy.release()
    assert mutex.holder(key).permits == 1
    light.release()
    assert leftovers(conn, key) == []


@pytest.mark.parametrize(
    ("settings", "options", "expected"),
    [
        ({}, {}, (None, None)),
        ({"limit": 5, "permits": 2}, {}, (2, 5)),
        ({"limit": 5, "permits": 2}, {"limit": 9}, (2, 9)),
        ({"limit": 5, "permits": 2}, {"limit": None}, (None, None)),
        ({"limit": 5, "permits": 2}, {"shared": True}, (1, None)),
        ({"shared": True}, {"expiry": 40}, (1, None)),
        ({"shared": True}, {"limit": 2}, (1, 2)),
        ({"shared": True}, {"shared": False}, (None, None)),
    ],
)
def test_options_of_a_call_replace_the_settings(make, key, settings, options, expected):
    mutex = make(**settings)
    for acquire in (mutex.acquire, mutex.try_acquire, mutex.acquire_lock):
        with acquire(key, **options):
            holder = mutex.holder(key)
            assert (holder.permits, holder.limit) == expected


def test_waiting_readers_enter_together_and_a_waiting_writer_is_not_overtaken(make, conn, key, pool):
    mutex = make()
    writer = mutex.acquire(key)
    waiting = [pool.submit(mutex.acquire, key, shared=True) for _ in range(3)]
    wait_for_queue(conn, key, 3)
    writer.release()
    readers = [one.result() for one in waiting]
    next_writer = pool.submit(mutex.acquire, key)
    wait_for_queue(conn, key, 1)
    assert mutex.holder(key).count == 3
    assert mutex.try_acquire(key, shared=True) is None
    for reader in readers:
        reader.release()
    next_writer.result().release()


def test_waiter_of_the_client_transport_is_woken_by_its_message(server, conn, key, pool):
    """Without the message, the waiter would sleep for the holders' leases."""
    holders = [RedisMutex(server.url, limit=2, expiry=600).acquire(key) for _ in range(2)]
    mutex = RedisMutex(conn, transport="client", limit=2, expiry=600, block_time=600)
    waiting = pool.submit(mutex.acquire, key)
    wait_for_queue(conn, key, 1)
    holders[0].release()
    waiting.result(PATIENCE).release()


async def test_shares_in_asyncio(make_aio, key):
    mutex = make_aio(limit=2)
    async with mutex.acquire_lock(key), mutex.acquire(key):
        assert await mutex.try_acquire(key) is None
        with pytest.raises(MutexLockError, match="wait for itself"):
            await mutex.acquire(key)
        waiting = asyncio.ensure_future(mutex.acquire(key, permits=2))
        assert (await mutex.holder(key)).count == 2
    async with await waiting:
        assert (await mutex.holder(key)).permits == 2
    async with await mutex.try_acquire(key, shared=True), mutex.acquire_lock(key, shared=True):
        assert await mutex.try_acquire(key, limit=None) is None


def test_nested_share_never_waits_for_its_caller(make, key):
    mutex = make(limit=2)
    with mutex.acquire_lock(key), mutex.acquire_lock(key):
        for options in ({}, {"limit": None}):
            with pytest.raises(MutexLockError, match="wait for itself"):
                make(limit=2).acquire(key, **options)
    with mutex.acquire(key, limit=None), pytest.raises(MutexLockError, match="wait for itself"):
        mutex.acquire(key, shared=True)


def test_downgrade_admits_readers_and_keeps_writers_out(make, conn, key, pool):
    mutex = make()
    with mutex.acquire_lock(key) as held:
        value, fence = held.value, held.fence
        reader = pool.submit(mutex.acquire, key, shared=True)
        wait_for_queue(conn, key, 1)
        writer = pool.submit(mutex.acquire, key)
        wait_for_queue(conn, key, 2)
        held.downgrade()
        assert held.is_valid() and held.value != value and held.fence > fence
        with reader.result() as other:
            assert {one.value for one in mutex.holder(key).holders} == {held.value, other.value}
        held.extend(600)
        assert conn.pttl(key) > 500_000 and not writer.done()
    writer.result().release()
    assert leftovers(conn, key) == []


def test_downgraded_guard_that_is_dropped_is_released(make, conn, key):
    guard = make(expiry=600).acquire(key)
    guard.downgrade()
    del guard
    eventually(lambda: not conn.exists(key))


async def test_renewal_goes_on_after_a_downgrade(server, connect_aio, conn, key):
    """All four kinds of guard share one wait."""
    client = connect_aio(server)
    guards = []
    for transport in ("native", "client"):
        settings = {"transport": transport, "renew": True, "expiry": SHORT_LEASE}
        guards.append(RedisMutex(conn, **settings).acquire(f"{key}:{transport}"))
        guards[-1].downgrade()
        guards.append(await aio.RedisMutex(client, **settings).acquire(f"{key}:aio:{transport}"))
        await guards[-1].downgrade()

    await asyncio.gather(*(eventually_async(renewed(guard)) for guard in guards))
    for guard in guards:
        assert conn.get(guard.key) == guard.value.encode()
        released = guard.release()
        if released is not None:
            await released


def test_refused_downgrade_keeps_the_lock(make, key):
    for acquire in (lambda: make(limit=2).acquire(key), lambda: make().once(key, 3600)):
        with acquire() as guard:
            with pytest.raises(MutexConfigError, match="be downgraded"):
                guard.downgrade()
            assert guard.is_valid() and make().holder(key).value == guard.value
        with pytest.raises(MutexUnlockError, match="released already"):
            guard.downgrade()


def test_failed_downgrade_is_a_loss(make, conn, key):
    guard = make().acquire(key)
    conn.set(key, "another", ex=LONG_LEASE)
    with pytest.raises(LockLost):
        guard.downgrade()
    assert guard.lost.wait(0) and not guard.is_valid()
    with pytest.raises(LockLost):
        guard.release()
    assert conn.get(key) == b"another"


async def test_loss_signal_of_a_task_outlasts_the_downgrade(make_aio, conn, key):
    held = await make_aio().acquire_lock(key)
    lost = asyncio.ensure_future(held.lost.wait())
    await make_aio().holder(key)
    await held.downgrade()
    async with make_aio().acquire(key, shared=True):
        assert not lost.done()
    conn.delete(key)
    with pytest.raises(LockLost):
        await held.extend(60)
    assert await asyncio.wait_for(lost, PATIENCE)
    held.reset()


@unix_only
async def test_cancelled_downgrade_leaves_no_lock(own_server, connect_aio, transport, key):
    server = own_server()
    client = connect_aio(server)
    mutex = aio.RedisMutex(client, transport=transport, **PATIENT)
    guard = await mutex.acquire(key)
    server.signal("SIGSTOP")
    await asyncio.to_thread(os.waitpid, server.process.pid, os.WUNTRACED)
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(guard.downgrade(), 0.05)
    server.signal("SIGCONT")
    assert guard.lost.is_set() and not guard.is_valid()
    with pytest.raises(LockLost):
        await guard.release()
    await (await mutex.acquire(key, block_time=PATIENCE)).release()


def test_adoption_keeps_what_the_token_held(make, key):
    for options, permits in (({"limit": 5, "permits": 2}, 2), ({}, None)):
        given = make().acquire(key, **options)
        given.leak()
        with make(limit=9).adopt(key, given.value):
            assert make().holder(key).permits == permits
            with pytest.raises(LockLost):
                make().adopt(key, given.value)


def test_once_takes_the_whole_lock(make, key):
    mutex = make(limit=5)
    with mutex.once(key, 3600):
        assert mutex.holder(key).permits is None


def test_forced_release_frees_all_shares(make, key):
    mutex = make(shared=True)
    readers = [mutex.acquire(key), mutex.acquire(key)]
    assert mutex.release_by_force(key)
    for reader in readers:
        with pytest.raises(LockLost):
            reader.release()


def test_decorator_takes_a_share(make, conn, transport, key, caplog):
    @with_redismutex(conn, key, blocking=False, limit=3, transport=transport, on_busy="skip", expiry=LONG_LEASE)
    def permits():
        return make().holder(key).permits

    held = [make(limit=3).acquire(key), make(limit=3).acquire(key)]
    assert permits() == 3
    held.append(make(limit=3).acquire(key))
    assert permits() is None
    assert "is held by 3 holders" in caplog.text


@pytest.mark.parametrize(
    ("options", "words"),
    [
        *(({"limit": bad}, "limit must be a non-negative integer") for bad in (-1, True, 2.0, "2")),
        ({"limit": 2**32}, "limit must be at most 4294967295"),
        ({"limit": 2, "permits": 2**32}, "permits must be at most 4294967295"),
        *(({"limit": 5, "permits": bad}, "permits must be a non-negative") for bad in (-1, True, 1.5, None)),
        ({"limit": 0}, "limit is 0"),
        ({"limit": 5, "permits": 0}, "permits is 0"),
        ({"limit": 2, "permits": 3}, "more than limit"),
        ({"permits": 2}, "needs a limit"),
        ({"limit": 2, "shared": True}, "contradict"),
        ({"shared": 5}, "True or False"),
    ],
)
def test_bad_values_are_refused_at_once(server, key, options, words):
    mutex = RedisMutex(server.url)
    for call in (
        lambda: RedisMutex(server.url, **options),
        lambda: with_redismutex(server.url, key, **options),
        lambda: mutex.acquire(key, **options),
        lambda: mutex.try_acquire(key, **options),
        lambda: mutex.acquire_lock(key, **options),
        lambda: aio.RedisMutex(server.url).acquire(key, **options),
    ):
        with pytest.raises(MutexConfigError, match=words):
            call()


def test_quorum_and_scheduler_refuse_shares(own_server, key):
    urls = [own_server().url for _ in range(3)]
    with pytest.raises(MutexConfigError, match="quorum"):
        RedisMutex(urls, limit=2)
    with pytest.raises(MutexConfigError, match="quorum"):
        RedisMutex(urls).acquire(key, shared=True)
    with pytest.raises(MutexConfigError, match="several schedulers"):
        start_in_one_process(BackgroundScheduler(), urls[0], key, limit=2)


def test_own_attributes_make_no_semaphore(server, key):
    class Paged(RedisMutex):
        def __init__(self, url):
            super().__init__(url, **PATIENT)
            self.limit, self.shared = 50, {}

    mutex = Paged(server.url)
    with mutex.acquire(key):
        assert mutex.holder(key).permits is None
    with pytest.warns(UserWarning, match="pass limit= to the constructor"):
        RedisMutex(server.url).limit = 5
    with pickle.loads(pickle.dumps(RedisMutex(server.url, limit=5, **PATIENT))).acquire(key):
        assert mutex.holder(key).limit == 5


def test_user_chosen_token_cannot_pose_as_a_share(make, key):
    mutex = make()
    mutex.generate_unique_id = lambda: "~share:1:9:mine"
    with pytest.raises(MutexConfigError, match="must not begin with"):
        mutex.acquire(key)


@pytest.mark.parametrize("rights", [("~*", "+@all", "-@scripting"), ("~test:*", "+@all")])
def test_share_is_refused_where_a_mutex_falls_back(own_server, key, rights):
    server = own_server()
    server.client().execute_command("ACL", "SETUSER", "app", "on", ">secret", "&*", *rights)
    mutex = RedisMutex(server.client(username="app", password="secret"), transport="client", **PATIENT)
    # The second round begins with the fallback that the mutex has found.
    for _ in range(2):
        with pytest.raises(MutexConfigError, match="a semaphore or a read lock needs scripts"):
            mutex.acquire(key, limit=2)
        with mutex.acquire(key) as guard, pytest.raises(MutexConfigError, match="stays a write lock"):
            guard.downgrade()


def test_refusal_advises_scripts_and_no_plain_commands(own_server, key, transport):
    server = own_server()
    server.client().execute_command("ACL", "SETUSER", "app", "on", ">secret", "&*", "~*", "+@all", "-@scripting")
    mutex = RedisMutex(server.client(username="app", password="secret"), transport=transport, **PATIENT)
    for call in (lambda: mutex.acquire(key, limit=2), lambda: mutex.get_or_compute(key, bytes)):
        with pytest.raises(MutexConfigError, match=r"allow this user \+@scripting; `redismutex doctor"):
            call()


def test_mocked_client_is_told_what_needs_scripts(key):
    mutex = RedisMutex(mock.MagicMock(spec=redis.StrictRedis), **PATIENT)
    with pytest.raises(MutexConfigError, match="a semaphore or a read lock needs scripts"):
        mutex.acquire(key, shared=True)
    with pytest.raises(MutexConfigError, match="`once` needs scripts"):
        mutex.once(key, 60)


def test_client_transport_keeps_its_shares_while_their_slot_moves(own_server, key):
    servers = [own_server("--cluster-enabled", "yes") for _ in range(2)]
    source, target = nodes = [redis.Redis("127.0.0.1", one.port, decode_responses=True) for one in servers]
    source.execute_command("CLUSTER", "ADDSLOTS", *range(16384))
    # With equal epochs, the source may raise its own and win the slot back after the move.
    for epoch, node in enumerate(nodes, 1):
        node.execute_command("CLUSTER", "SET-CONFIG-EPOCH", epoch)
    source.execute_command("CLUSTER", "MEET", "127.0.0.1", servers[1].port)
    for node in nodes:
        eventually(lambda node=node: "cluster_state:ok" in node.execute_command("CLUSTER", "INFO"))
    source_id, target_id = (node.execute_command("CLUSTER", "MYID") for node in nodes)
    eventually(lambda: target_id in source.execute_command("CLUSTER", "NODES"))
    client = redis.RedisCluster("127.0.0.1", servers[0].port)
    mutex = RedisMutex(client, transport="client", limit=2, **PATIENT)
    guards = [mutex.acquire(key), mutex.acquire(key)]

    slot = source.execute_command("CLUSTER", "KEYSLOT", key)
    target.execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", source_id)
    source.execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", target_id)
    guards[0].extend(600)
    assert source.pttl(key) > 500_000
    assert mutex.try_acquire(key) is None

    names = source.execute_command("CLUSTER", "GETKEYSINSLOT", slot, 100)
    source.migrate("127.0.0.1", servers[1].port, names, 0, 30_000)
    for node in (target, source):
        node.execute_command("CLUSTER", "SETSLOT", slot, "NODE", target_id)
    assert mutex.holder(key).count == 2
    for guard in guards:
        guard.release()
    assert not mutex.locked(key)
    client.close()


def test_celery_runs_tasks_side_by_side_but_not_a_duplicate(server, conn, key, pool):
    app = celery.Celery("shares", broker="memory://", set_as_current=False)
    settings = {"limit": 3, "expiry": LONG_LEASE}

    @app.task(base=MutexTask, mutex_conn=server.url, mutex_key=key, mutex_settings=settings, shared=False)
    def work():
        conn.rpush(f"{key}:runs", 1)
        return conn.blpop(f"{key}:go", PATIENCE) and "done"

    task = work._get_current_object()

    def deliver(task_id):
        """Calls the task as a worker does."""
        task.push_request(id=f"{key}:{task_id}", called_directly=False)
        try:
            return task()
        finally:
            task.pop_request()

    running = [pool.submit(deliver, task_id) for task_id in "ab"]
    eventually(lambda: conn.llen(f"{key}:runs") == 2)
    duplicate = pool.submit(deliver, "a")
    eventually(lambda: conn.keys("redismutex:{redismutex-running*:queue"))
    conn.rpush(f"{key}:go", 1, 1)
    assert [one.result() for one in running] == ["done", "done"]
    with pytest.raises(Ignore):
        duplicate.result()
    assert conn.llen(f"{key}:runs") == 2
    markers = [conn.get(name) for name in conn.keys("redismutex-finished*")]
    assert markers and not any(value and value.startswith(b"~share") for value in markers)
