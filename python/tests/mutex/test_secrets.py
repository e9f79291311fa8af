"""No message, `repr` or frame of a traceback shows a password."""

import traceback

import pytest
import redis

from redismutex import MutexError, RedisMutex, aio
from support.waiting import PATIENT

PASSWORD = "S3cret"
TEXTS = [
    "127.0.0.1:1,password=S3cret,ssl=True",
    "redis://127.0.0.1:1,password=S3cret",
    "redis://127.0.0.1:1?PASSWORD=S3cret",
    "redis://127.0.0.1:1?password=a&S3cret",
    "redis://:S3cret",
    "redis://:S3cret\N{FULLWIDTH NUMBER SIGN}@127.0.0.1:1",
    "redis://:[S3cret]@127.0.0.1:1",
    "sentinel://:S3cret@127.0.0.1:1;sentinel://:S3cret@127.0.0.1:2",
    "S3cret",
]


@pytest.mark.parametrize("text", TEXTS, ids=range(len(TEXTS)))
def test_password_is_in_no_message(text):
    for connection in (text, [text, "redis://127.0.0.1:2"]):
        with pytest.raises((TypeError, MutexError)) as caught:
            assert PASSWORD not in repr(aio.RedisMutex(connection))
            RedisMutex(connection, block_time=0).acquire_lock("key")
        assert PASSWORD not in "".join(traceback.format_exception(caught.type, caught.value, None))


def test_connection_string_is_named():
    with pytest.raises(TypeError, match=r"StackExchange.*rediss://"):
        RedisMutex(TEXTS[0])


def test_password_is_in_no_local_variable():
    """Error reports such as Django's and Sentry's show them. This error has the deepest frames."""
    client = redis.Redis(host="127.0.0.1", port=1, password=PASSWORD)
    with pytest.raises(MutexError) as caught:
        RedisMutex(client, after_failover="grant_at_once", acknowledged_by=1, block_time=0).acquire_lock("key")
    frames = [entry.frame.f_locals for entry in caught.traceback[1:]]
    ours = [value for frame in frames for value in frame.values() if isinstance(value, (dict, tuple))]
    assert "'password'" in repr(ours)
    assert PASSWORD not in repr(ours)


def test_quotes_around_a_url_are_ignored(server, key):
    for url in (f'"{server.url}"', f" '{server.url}'\r\n"):
        RedisMutex(url, **PATIENT).acquire_lock(key).release_lock()
