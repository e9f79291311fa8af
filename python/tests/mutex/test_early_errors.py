"""What is known to fail at the first call shows in the constructor."""

import logging
import sys

import celery
import pytest
import redis

from redismutex import Lock, MutexConfigError, RedisMutex, aio, single_flight, with_redismutex
from redismutex.celery import MutexTask

URL = "redis://:secret@127.0.0.1:1/0?longest_lese=15"


def job():
    pass


def celery_task(url, of_app):
    app = celery.Celery(set_as_current=False)
    app.conf.mutex_conn = url if of_app else None
    app.task(base=MutexTask, mutex_conn=None if of_app else url, shared=False, lazy=False)(job)


CONSTRUCTORS = {
    "mutex": RedisMutex,
    "asyncio mutex": aio.RedisMutex,
    "quorum": lambda url: RedisMutex(["redis://127.0.0.1:2", "redis://127.0.0.1:3", url]),
    "lock": lambda url: Lock(url, "key"),
    "asyncio lock": lambda url: aio.Lock(url, "key"),
    "decorator": lambda url: with_redismutex(url, "key"),
    "single flight": lambda url: single_flight(url, ttl=1),
    "task": lambda url: celery_task(url, of_app=False),
    "app": lambda url: celery_task(url, of_app=True),
}


@pytest.mark.parametrize("name", CONSTRUCTORS)
def test_invalid_url_is_logged_once_and_not_raised(name, caplog):
    CONSTRUCTORS[name](URL.replace("lese", "lease"))
    assert not caplog.records
    CONSTRUCTORS[name](URL)
    CONSTRUCTORS[name](URL)
    (record,) = caplog.records
    assert record.levelno == logging.WARNING
    assert "check its spelling" in record.message
    assert "secret" not in record.message


CONFLICT = {"acknowledged_by": 1, "after_restart": "grant_at_once"}
MISTAKES = {
    "spelling": lambda: RedisMutex(URL),
    "does not work with acknowledged_by": lambda: RedisMutex(redis.Redis("127.0.0.1", 1), **CONFLICT),
    "does not work with Sentinel": lambda: RedisMutex("redis+cluster://127.0.0.1:1?after_restart=grant_at_once"),
    "named twice": lambda: RedisMutex(["redis://127.0.0.1:1"] * 3),
    "shorter than the pause": lambda: RedisMutex("redis://127.0.0.1:1?fence_retention=10", expiry=30),
    "ssl_ca_certs": lambda: RedisMutex("rediss://127.0.0.1:1?ssl_ca_certs=/absent.pem"),
}


@pytest.mark.parametrize("words", MISTAKES)
def test_constructor_logs_what_the_first_call_raises(words, caplog):
    if words == "ssl_ca_certs" and sys.platform == "darwin":
        pytest.skip("a Mac leaves TLS to the first call")
    mutex = MISTAKES[words]()
    (line,) = caplog.messages
    with pytest.raises(MutexConfigError, match=words) as raised:
        mutex.acquire("key")
    assert line.endswith(str(raised.value))


@pytest.mark.parametrize("make", [lambda url: RedisMutex(url, expiry=2), lambda url: Lock(url, "key", expiry=2)])
def test_settings_are_judged_with_the_expiry_of_the_constructor(make, caplog):
    make("redis://127.0.0.1:1?fence_retention=3")
    assert not caplog.records
