"""What docs/guides/shares.md says of work that takes a permit for each call, through a restart."""

import time

import pytest

from redismutex import MutexLockError, MutexPausedError, RedisMutex, with_redismutex
from support.waiting import LONG_LEASE, PATIENCE, SHORT_LEASE, eventually

pytestmark = pytest.mark.timed


def restart_empty(server):
    server.kill()
    server.start()


def test_running_work_keeps_its_locks_but_gets_no_further_permit(quiet_server, quiet_conn):
    mutex = RedisMutex(quiet_server.url_with(expiry=SHORT_LEASE))
    with mutex.acquire("conversation") as run, mutex.acquire("api", limit=3) as call:
        restarted = time.monotonic()
        restart_empty(quiet_server)
        eventually(lambda: quiet_conn.exists("conversation", "api") == 2)
        with pytest.raises(MutexPausedError):
            mutex.acquire("other-api", limit=3, block_time=0.1)
        with pytest.raises(MutexPausedError):
            mutex.try_acquire("api", limit=3)
        call_is_protected = call.is_valid()
        mutex.acquire("other-api", limit=3, block_time=PATIENCE).release()
        assert time.monotonic() - restarted >= SHORT_LEASE
        assert call_is_protected and run.is_valid()


def test_grant_at_once_admits_all_that_fit_and_forgets_the_rate(quiet_server, quiet_conn):
    mutex = RedisMutex(quiet_server.url_with(expiry=LONG_LEASE))
    budget = RedisMutex(quiet_server.url, after_failover="grant_at_once", limit=3, min_hold=LONG_LEASE)

    def use_up_budget():
        for _ in range(3):
            budget.acquire("api", block_time=PATIENCE).release()
        assert budget.try_acquire("api") is None

    with mutex.acquire("conversation"):
        use_up_budget()
        restart_empty(quiet_server)
        eventually(lambda: quiet_conn.exists("conversation"))
        use_up_budget()
        with pytest.raises(MutexPausedError):
            mutex.try_acquire("another conversation")


def test_running_without_the_server_has_no_limit(quiet_server, quiet_conn):
    url = quiet_server.url_with(expiry=LONG_LEASE)

    @with_redismutex(url, "api", limit=3, min_hold=LONG_LEASE, blocking=False, on_unavailable="run")
    def call():
        return "called"

    with RedisMutex(url).acquire("conversation"):
        assert [call() for _ in range(3)] == ["called"] * 3
        with pytest.raises(MutexLockError):
            call()
        restart_empty(quiet_server)
        eventually(lambda: quiet_conn.exists("conversation"))
        assert [call() for _ in range(10)] == ["called"] * 10
