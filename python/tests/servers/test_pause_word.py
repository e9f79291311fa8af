"""`after_restart` and `after_failover` both take `pause`, and `settle` for the same."""

import pytest

from redismutex import MutexConfigError, RedisMutex
from redismutex._settings import failover


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("after_restart", "after_restart is 'pause', 'always_pause' or 'grant_at_once', not 'wait'"),
        ("after_failover", "after_failover is 'pause' or 'grant_at_once', not 'wait'"),
    ],
    ids=["after_restart", "after_failover"],
)
def test_pause_and_settle_mean_the_same_and_the_error_names_pause(server, name, message):
    assert failover(**{name: "pause"}) == failover(**{name: "settle"}) != failover(**{name: "grant_at_once"})
    for word in ("pause", "settle"):
        with RedisMutex(server.url, **{name: word}).acquire(f"word:{name}") as guard:
            assert guard.fence
    with pytest.raises(MutexConfigError) as refusal:
        RedisMutex(server.url, **{name: "wait"})
    assert str(refusal.value) == message
