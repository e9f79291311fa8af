"""The end of a block whose server is unavailable. `contract/test_outcomes.py` has every interface."""

import time

import pytest
import redis

from redismutex import LockLost, MutexUnavailableError, RedisMutex, aio
from support.documents import example
from support.host import unix_only
from support.waiting import LONG_LEASE, PATIENT, SHORT_LEASE, eventually

DAY = 86400


@unix_only
def test_failed_release_is_logged_once_and_retried(own_server, key, transport, caplog):
    server = own_server("--appendonly", "yes", "--appendfsync", "always", patient=True)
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


@pytest.mark.timed
def test_release_that_is_answered_after_the_lease_is_a_loss(quiet_conn, key, transport):
    with pytest.raises(LockLost), RedisMutex(quiet_conn, transport=transport).acquire(key, expiry=3):
        quiet_conn.client_pause(3500)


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
    turn = RedisMutex(quiet_server.url, **PATIENT).once(key, DAY)
    release = type(turn).release
    monkeypatch.setattr(type(turn), "release", lambda self: quiet_server.kill() or release(self))
    with turn:
        pass
    assert "could not release lock" in caplog.text
