"""Time zones and lateness of `once`."""

from __future__ import annotations

import logging
from datetime import timedelta, timezone
from zoneinfo import ZoneInfo

import pytest

from redismutex import Done, MutexConfigError, RedisMutex, aio, once
from support.waiting import PATIENT

YEARLY = "0 9 1 1 *"
NEW_YORK = "America/New_York"


@pytest.mark.parametrize("transport", ["native", "client"])
@pytest.mark.parametrize(("tz", "utc_hour"), [(NEW_YORK, 14), (ZoneInfo(NEW_YORK), 14), (timezone.utc, 9)])
def test_cron_line_has_a_time_zone(conn, key, transport, tz, utc_hour):
    with RedisMutex(conn, transport=transport, **PATIENT).once(key, cron=YEARLY, tz=tz) as turn:
        assert turn.due.hour == utc_hour


@pytest.mark.parametrize("transport", ["native", "client"])
def test_late_run_is_missed_and_logged(conn, key, transport, caplog):
    mutex = RedisMutex(conn, transport=transport, **PATIENT)
    with caplog.at_level(logging.INFO, "redismutex"):
        done = mutex.once(key, cron=YEARLY, max_late=1)
        assert isinstance(done, Done) and done.missed and done.next.year == done.last.due.year + 1
        assert key in caplog.text and "max_late" in caplog.text
        mutex.once(key, cron=YEARLY, max_late=timedelta(days=367)).finish()
        assert not mutex.once(key, cron=YEARLY, max_late=1).missed
        assert "already succeeded" in caplog.text


def test_skip_tells_of_a_failed_run_and_its_retry(conn, key, caplog):
    caplog.set_level(logging.INFO, "redismutex")
    mutex = RedisMutex(conn, label="web-3", **PATIENT)
    turn = mutex.once(key, cron=YEARLY)
    assert not mutex.once(key, cron=YEARLY)
    assert 'began on "web-3" and has recorded no end' in caplog.text
    turn.finish(3)
    assert not mutex.once(key, cron=YEARLY)
    assert 'failed with exit code 3 on "web-3"; hint: another attempt needs retries=1' in caplog.text
    mutex.once(key, cron=YEARLY, retries=1).finish()


async def test_asyncio_and_the_decorator_take_both_settings(conn, key):
    done = await aio.RedisMutex(conn, **PATIENT).once(key, cron=YEARLY, tz=NEW_YORK, max_late=1)
    assert done.missed and done.next.hour == 14
    assert once(conn, key, cron=YEARLY, max_late=1)(lambda: "ran")() is None
    assert once(conn, key, cron=YEARLY, tz=NEW_YORK)(lambda: "ran")() == "ran"
    assert RedisMutex(conn, **PATIENT).once(key, cron=YEARLY, tz=NEW_YORK).last.due.hour == 14


def test_invalid_schedule_fails_where_it_is_written(conn, key):
    with pytest.raises(MutexConfigError, match="New_York"):
        once(conn, key, cron=YEARLY, tz="New_York")
    with pytest.raises(MutexConfigError, match="cron line"):
        once(conn, key, every=86400, tz=NEW_YORK)
    with pytest.raises(MutexConfigError, match="lateness"):
        once(conn, key, cron=YEARLY, max_late=0)
    with pytest.raises(TypeError, match="ZoneInfo"):
        once(conn, key, cron=YEARLY, tz=timezone(timedelta(hours=2)))
