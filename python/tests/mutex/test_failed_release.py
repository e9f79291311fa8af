"""The end of a block whose server is unavailable. `contract/test_outcomes.py` has every interface."""

import asyncio
import threading
import time
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait

import pytest
import redis
import redis.asyncio

from redismutex import LockLost, MutexUnavailableError, RedisMutex, aio, with_redismutex
from support.documents import example
from support.host import unix_only
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, SHORT_LEASE, end_other_tasks, eventually

DAY = 86400
# A lease that ends during its release.
LEASE = 3


@unix_only
def test_failed_release_is_logged_once_and_retried(own_server, key, transport, caplog):
    server = own_server("--appendonly", "yes", "--appendfsync", "always")
    conn = redis.from_url(server.url)
    mutex = RedisMutex(conn, transport=transport, **PATIENT)
    with mutex.acquire(key):
        server.kill()
    [record] = [it for it in caplog.records if "could not release lock" in it.getMessage()]
    assert record.levelname == "WARNING"
    assert f'"{key}"' in record.getMessage() and "need not be repeated" in record.getMessage()
    server.start()
    eventually(lambda: not conn.info("persistence")["loading"] and not conn.exists(key))


@pytest.mark.timed
@pytest.mark.parametrize("keys", [1, 2])
def test_lease_without_renewal_that_ends_in_an_outage_is_a_loss(quiet_server, key, transport, keys):
    mutex = RedisMutex(redis.from_url(quiet_server.url), transport=transport)
    guard = mutex.acquire(key, expiry=3) if keys == 1 else mutex.acquire_all([key, f"{key}2"], expiry=3)
    with pytest.raises(LockLost), guard:
        quiet_server.kill()
        time.sleep(guard.remaining() + 0.01)


def errors_after_late_replies(conn, *ways):
    """Runs each of `ways` in a thread, and returns the classes of their errors. A way gets the work
    for its block. When that returns, the server stops answering until the leases have ended."""
    barrier = threading.Barrier(len(ways), lambda: conn.client_pause(LEASE * 1000 + 500), PATIENCE)
    with ThreadPoolExecutor(len(ways)) as pool:
        futures = {way.__name__: pool.submit(way, barrier.wait) for way in ways}
        wait(futures.values(), return_when=FIRST_COMPLETED)
        # If a way has failed before its work, the others must not wait for it.
        barrier.abort()
    return {name: type(future.exception()) for name, future in futures.items() if future.exception()}


@pytest.mark.timed
@pytest.mark.parametrize("renew", [False, True])
def test_block_succeeds_if_its_release_is_answered_after_the_lease(quiet_server, transport, renew, caplog):
    conn = quiet_server.client()
    settings = {"transport": transport, "expiry": LEASE, "renew": renew}
    mutex = RedisMutex(conn, **settings)

    def guard(work):
        with mutex.acquire("guard"):
            work()

    def several_keys(work):
        with mutex.acquire_all(["a", "b"]):
            work()

    def held_mutex(work):
        with mutex.acquire_lock("held"):
            work()

    def implicit_lock(work):
        mutex.acquire_lock("implicit")
        with mutex:
            work()

    def decorator(work):
        with_redismutex(conn, "decorator", **settings)(work)()

    def leader(work):
        terms = []
        mutex.lead("leader", lambda _: terms.append(terms or work()))
        assert len(terms) == 1

    def in_asyncio(method, keys):
        async def hold(work):
            client = redis.asyncio.from_url(quiet_server.url)
            async with getattr(aio.RedisMutex(client, **settings), method)(keys):
                work()
            await end_other_tasks()
            await client.connection_pool.disconnect()

        def way(work):
            asyncio.run(hold(work))

        way.__name__ = f"asyncio's {method}"
        return way

    ways = [guard, several_keys, held_mutex, implicit_lock, decorator, leader]
    ways += map(in_asyncio, ["acquire", "acquire_lock", "acquire_all"], ["c", "d", ["e", "f"]])
    assert errors_after_late_replies(conn, *ways) == {}
    assert '"guard" before it expired; its work ended within the lease' in caplog.text
    assert "lost lock" not in caplog.text


@pytest.mark.timed
def test_late_reply_is_a_loss_outside_a_block_that_ended_in_time(quiet_conn, transport):
    mutex = RedisMutex(quiet_conn, transport=transport, expiry=LEASE)

    def release(work):
        with mutex.acquire("release") as guard:
            work()
            guard.release()

    def overrun(work):
        with mutex.acquire("overrun") as guard:
            work()
            time.sleep(guard.remaining() + 0.01)

    def unrecorded_once(work):
        with mutex.once("once", DAY) as turn:
            turn._guard_inner.grant = UnrecordedGrant(turn._guard_inner.grant)
            work()

    errors = errors_after_late_replies(quiet_conn, release, overrun, unrecorded_once)
    assert errors == {"release": LockLost, "overrun": LockLost, "unrecorded_once": LockLost}


@pytest.mark.timed
def test_once_raises_if_its_record_arrives_after_the_lease(quiet_conn, key, transport):
    with pytest.raises(LockLost), RedisMutex(quiet_conn, transport=transport, expiry=LEASE).once(key, DAY):
        quiet_conn.client_pause(LEASE * 1000 + 500)


@pytest.mark.parametrize("keys", [1, 2])
def test_reply_in_time_that_shows_a_loss_raises(mutex, conn, key, keys):
    with pytest.raises(LockLost), mutex.acquire(key) if keys == 1 else mutex.acquire_all([key, f"{key}2"]):
        conn.delete(key)


@pytest.mark.timed
def test_block_succeeds_if_its_keys_expire_while_the_server_is_silent(own_server, key, transport):
    server = own_server()
    conn = server.client(socket_timeout=LEASE + 0.5)
    with RedisMutex(conn, transport=transport).acquire_all([key, f"{key}2"], expiry=LEASE):
        server.client().client_pause(LEASE * 1000 + 2000)


@pytest.mark.timed
@pytest.mark.parametrize(
    ("outage", "expected"),
    [
        ("before the work", ["nothing has run, so try again later"]),
        ("at the release", ["sending the invoice"]),
        ("beyond the lease", ["sending the invoice", "the work has run, but not all of it under the lock"]),
    ],
)
def test_recipe_of_the_guide_retries_only_unstarted_work(quiet_server, outage, expected):
    lease = SHORT_LEASE if outage == "beyond the lease" else LONG_LEASE
    recipe = example("guides/python.md", "When the server is unavailable")
    printed = []

    def record(line):
        printed.append(line)
        quiet_server.kill()
        if outage == "beyond the lease" and len(printed) == 1:
            time.sleep(lease)

    if outage == "before the work":
        quiet_server.kill()
    exec(recipe.replace("redis://localhost:6379/1", quiet_server.url_with(expiry=lease)), {"print": record})
    assert printed == expected


class UnrecordedGrant:
    """A grant whose record fails while its lease goes on, as if a renewal had got through."""

    def __init__(self, grant):
        self.grant = grant

    def __getattr__(self, name):
        return getattr(self.grant, name)

    def begin_release(self):
        """The record is never sent, so it cannot have released the lock."""

    def note_end(self, *_):
        raise MutexUnavailableError("no record")


def test_once_raises_if_only_its_record_fails(mutex, key):
    with pytest.raises(MutexUnavailableError, match="no record"), mutex.once(key, DAY) as turn:
        turn._guard_inner.grant = UnrecordedGrant(turn._guard_inner.grant)


async def test_async_once_raises_if_only_its_record_fails(server, key):
    with pytest.raises(MutexUnavailableError, match="no record"):
        async with await aio.RedisMutex(server.url, **PATIENT).once(key, DAY) as turn:
            turn._guard_inner.grant = UnrecordedGrant(turn._guard_inner.grant)


def test_once_succeeds_if_only_its_release_fails(quiet_server, key, monkeypatch, caplog):
    # With `min_hold`, the release is a request of its own.
    turn = RedisMutex(quiet_server.url, min_hold=PATIENCE, **PATIENT).once(key, DAY)
    release = type(turn).release
    monkeypatch.setattr(type(turn), "release", lambda self: quiet_server.kill() or release(self))
    with turn:
        pass
    assert "could not release lock" in caplog.text


@pytest.mark.timed
def test_once_that_ends_in_an_outage_says_that_only_its_record_is_missing(own_server, key, caplog):
    server = own_server()
    turn = RedisMutex(server.url, expiry=3).once(key, 10**8)
    with pytest.raises(LockLost, match="ran to its end, but that is not recorded"), turn:
        server.kill()
    assert "had ended within the lease" in caplog.text
    assert "not protected" not in caplog.text
