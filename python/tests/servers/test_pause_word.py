"""`after_restart` and `after_failover` both take `pause`."""

import pytest

from redismutex import MutexConfigError, RedisMutex
from redismutex._settings import failover


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("after_restart", "after_restart is 'pause', 'always_pause', 'local' or 'grant_at_once', not 'settle'"),
        ("after_failover", "after_failover is 'pause' or 'grant_at_once', not 'settle'"),
    ],
    ids=["after_restart", "after_failover"],
)
def test_pause_is_accepted_and_named_in_the_error(server, name, message):
    assert failover(**{name: "pause"}) != failover(**{name: "grant_at_once"})
    with RedisMutex(server.url, **{name: "pause"}).acquire(f"word:{name}") as guard:
        assert guard.fence
    with pytest.raises(MutexConfigError) as refusal:
        RedisMutex(server.url, **{name: "settle"})
    assert str(refusal.value) == message
