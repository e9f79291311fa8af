"""What `locked`, `holder`, `Lock.owned` and the check before a commit make of a divided quorum."""

import pytest
import redis

from redismutex import Lock, LockLost, MutexUnavailableError, RedisMutex
from redismutex._frameworks.transactions import confirm
from support.waiting import LONG_LEASE, PATIENCE, SHORT_LEASE


@pytest.fixture
def voters(own_server):
    """Three servers, of which the last gives no vote for "key". So a try would lose if another
    of them were slow."""
    servers = [own_server() for _ in range(3)]
    servers[2].client().set("key", "rival")
    return servers


def urls(servers):
    return [server.url for server in servers]


def test_dead_server_does_not_count_as_free(voters):
    voters[0].kill()
    mutex = RedisMutex(urls(voters))
    assert mutex.locked("key") and mutex.holder("key").value == "rival"
    assert not mutex.locked("another")
    voters[2].kill()
    with pytest.raises(MutexUnavailableError, match="1 of 3"):
        mutex.locked("key")


def test_owned_needs_a_majority(voters):
    lock = Lock(urls(voters), "key", timeout=LONG_LEASE)
    assert lock.acquire() and lock.owned()
    voters[1].client().delete("key")
    assert lock.locked() and not lock.owned()
    voters[1].kill()
    with pytest.raises((MutexUnavailableError, redis.ConnectionError), match="disagree"):
        lock.owned()


@pytest.mark.timed
@pytest.mark.parametrize("dead", [1, 2])
def test_commit_is_refused_if_a_server_denies_a_lock_without_a_majority(voters, dead):
    mutex = RedisMutex(urls(voters), expiry=SHORT_LEASE)
    guard = mutex.acquire("key", block_time=PATIENCE)
    confirm([(guard, mutex)])
    for server in voters[:dead]:
        server.kill()
    with pytest.raises(LockLost):
        confirm([(guard, mutex)])


def test_lease_decides_on_a_commit_if_no_server_denies_the_lock(voters):
    mutex = RedisMutex(urls(voters), expiry=LONG_LEASE)
    guard = mutex.acquire("key", block_time=PATIENCE)
    for server in voters[1:]:
        server.kill()
    confirm([(guard, mutex)])
    assert guard.is_valid()
