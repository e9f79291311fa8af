"""A decorator that skips a call says so in the log."""

from __future__ import annotations

import logging

from redismutex import RedisMutex, once, with_redismutex
from support.waiting import LONG_LEASE, PATIENT


def work():
    return "done"


async def async_work():
    return "done"


async def test_skip_logs_key_and_holder(server, key, caplog):
    skipping = with_redismutex(server.url, key, blocking=False, on_busy="skip", expiry=LONG_LEASE)
    with RedisMutex(server.url, label="web-3", **PATIENT).acquire(key):
        assert skipping(work)() is None
        assert await skipping(async_work)() is None
    messages = [it for it in caplog.messages if key in it]
    assert messages == [f'skipped {name}: lock "{key}" is held by "web-3"' for name in ("work", "async_work")]


def test_once_logs_one_line_for_a_missed_run(conn, key, caplog):
    caplog.set_level(logging.INFO, "redismutex")
    assert once(conn, key, cron="0 3 29 2 *", max_late=1)(work)() is None
    (message,) = [it for it in caplog.messages if key in it]
    assert "max_late" in message


def test_once_logs_who_had_the_run(conn, key, caplog, transport):
    report = once(conn, key, every=10**6, label="web-3", transport=transport)(work)
    assert report() == "done"
    with caplog.at_level(logging.INFO, "redismutex"):
        assert report() is None
    assert f'skipped work: this period\'s run of "{key}" already succeeded on "web-3"' in caplog.messages
