"""A function that 2.5.0 has decorated, and cloudpickle has stored, still runs. Its stored code calls
private methods of today's decorator."""

import pickle
import sys
from pathlib import Path

import pytest

from redismutex import MutexLockError, MutexPausedError
from support.locks import pause
from support.waiting import done

pytestmark = pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="the pickle has bytecode of Python 3.11")

STORED = Path(__file__).parent / "pickles/decorated-2.5.0.pickle"


class Retry(Exception):
    """Its arguments are the class of the lock's error, and the delay."""


class Task:
    """What `on_busy="retry"` needs of the first argument."""

    def retry(self, exc, countdown=None):
        return Retry(type(exc), countdown)


async def outcomes(url, key):
    """The result or the error of each stored function, by its kind and its `on_busy`."""
    found = {}
    for name, (decorator, function) in pickle.loads(STORED.read_bytes()).items():
        assert {"_raise_unless_skipped", "_retry_if_paused"} <= set(function.__code__.co_names)
        decorator.conn = url
        decorator.key = key
        try:
            found[name] = await done(function(Task()))
        except (MutexLockError, MutexPausedError, Retry) as error:
            found[name] = error
    assert len(found) == 7
    return found


async def test_free_lock_lets_each_run(server, key):
    assert set((await outcomes(server.url, key)).values()) == {"ran"}


async def test_busy_lock_is_raised_skipped_or_retried(server, conn, key):
    conn.set(key, "another holder")
    for (kind, on_busy), outcome in (await outcomes(server.url, key)).items():
        if on_busy == "skip":
            assert outcome is None, kind
        elif on_busy == "retry":
            assert isinstance(outcome, Retry) and outcome.args == (MutexLockError, None), kind
        else:
            assert isinstance(outcome, MutexLockError), (kind, on_busy)


async def test_pause_is_raised_or_retried_at_its_end(own_server):
    server = own_server()
    pause(server)
    for (kind, on_busy), outcome in (await outcomes(server.url, "key")).items():
        if on_busy == "retry":
            assert isinstance(outcome, Retry), kind
            cause, countdown = outcome.args
            assert issubclass(cause, MutexPausedError) and countdown > 0, kind
        else:
            assert isinstance(outcome, MutexPausedError), (kind, on_busy)
