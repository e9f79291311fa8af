"""`after_restart` and `after_failover` take the same words."""

import pytest

from redismutex import MutexConfigError, RedisMutex
from redismutex._settings import failover


@pytest.mark.parametrize("name", ["after_restart", "after_failover"])
def test_pause_and_settle_mean_the_same_and_the_error_names_pause(server, name):
    assert failover(**{name: "pause"}) == failover(**{name: "settle"}) != failover(**{name: "grant_at_once"})
    for word in ("pause", "settle"):
        with RedisMutex(server.url, **{name: word}).acquire(f"word:{name}") as guard:
            assert guard.fence
    with pytest.raises(
        MutexConfigError, match=f"{name} is 'pause'(, 'always_pause')? or 'grant_at_once', not 'wait'"
    ):
        RedisMutex(server.url, **{name: "wait"})
