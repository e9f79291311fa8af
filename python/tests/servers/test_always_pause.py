"""With `after_restart="always_pause"`, a server that has just started grants no new lock."""

from __future__ import annotations

import logging
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from redismutex import (
    BlockTimeExceedError,
    Lock,
    MutexConfigError,
    MutexPausedError,
    RedisMutex,
    aio,
    single_flight,
    with_redismutex,
)
from support.host import ROOT, unix_only
from support.processes import run_program, run_script
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, done

# A server stays young for longer than any test runs.
YOUTH = 600
ALWAYS = {"after_restart": "always_pause", "longest_lease": YOUTH}


@pytest.fixture
def young(own_server):
    return own_server(young=True)


def warnings_with(caplog, words):
    return [one.message for one in caplog.records if one.levelno == logging.WARNING and words in one.message]


@unix_only
def test_every_signature_passes_the_value_on(young, local_place):
    for library in ("apscheduler", "celery", "django", "sqlalchemy"):
        pytest.importorskip(library)
    script = f"from support.always_pause_calls import main\nmain({young.url!r})"
    result = run_program([sys.executable, "-c", script], cwd=ROOT / "python/tests")
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize("after_restart", [None, "pause", "local", "always_pause", "grant_at_once"])
def test_only_grant_at_once_and_local_cancel_the_value_of_the_url(young, key, after_restart):
    mutex = RedisMutex(young.url_with(**ALWAYS), after_restart=after_restart)
    if after_restart in ("local", "grant_at_once"):
        mutex.try_acquire(key).release()
    else:
        with pytest.raises(MutexPausedError):
            mutex.try_acquire(key)


def test_value_is_refused_where_it_cannot_work(conn, key):
    with pytest.raises(MutexConfigError, match=r"after_restart.*need the native transport"):
        RedisMutex(conn, transport="client", after_restart="always_pause")
    with pytest.raises(MutexConfigError, match=r"after_failover is .*, not 'always_pause'"):
        RedisMutex(conn, after_failover="always_pause")
    with pytest.raises(MutexConfigError, match=r"after_restart is .*always_pause.*, not 'always'"):
        RedisMutex(conn, after_restart="always")


def test_lock_with_its_own_token_warns_that_it_ignores_the_value(conn, key, caplog):
    assert Lock(conn, key, LONG_LEASE, after_restart="always_pause").acquire(token="mine")
    assert warnings_with(caplog, 'ignores after_restart="always_pause"')


def test_patch_warns_if_it_drops_the_value_and_exempts_only_its_patterns(young):
    script = f"""
import redis, redismutex
redismutex.patch_redis_py(
    after_restart="always_pause", on_pause="return_false", patterns={{"plain": "plain", "hasty": "no_pause"}}
)
conn = redis.from_url({young.url!r})
assert [conn.lock(name, 60).acquire(blocking=False) for name in ("a", "plain", "hasty")] == [False, True, True]
assert redis.from_url({young.url!r}, single_connection_client=True).lock("b", 60).acquire()
"""
    result = run_script(script)
    assert result.returncode == 0, result.stderr
    assert result.stderr.count("patch_redis_py ignores a setting") == 1


@pytest.mark.parametrize(("mutex_kind", "lock_kind"), [(RedisMutex, Lock), (aio.RedisMutex, aio.Lock)])
async def test_young_server_withholds_only_grants(young, caplog, mutex_kind, lock_kind):
    url = young.url
    mutex = mutex_kind(url, **ALWAYS)
    with RedisMutex(url, **PATIENT).acquire("held"):
        assert await done(mutex.try_acquire("held")) is None
        began = time.monotonic()
        for _ in range(3):
            with pytest.raises(MutexPausedError) as paused:
                await done(mutex.try_acquire("free"))
            assert YOUTH - 2 * PATIENCE < paused.value.retry_after <= YOUTH + 1
            with pytest.raises(MutexPausedError):
                await done(lock_kind(url, "free", LONG_LEASE, **ALWAYS).acquire(blocking=False))
        assert time.monotonic() - began < PATIENCE
        assert await done(mutex.try_acquire("held")) is None
    assert not young.client().keys("*free*")
    assert len(warnings_with(caplog, "always_pause waits")) == 1
    assert len(warnings_with(caplog, "although it may be free")) == 1


def test_young_server_serves_a_stored_result(young):
    def flight(key, result, **settings):
        return single_flight(young.url, key, ttl=LONG_LEASE, **settings)(lambda: result)()

    assert flight("stored", 1, **PATIENT) == 1
    assert flight("stored", 2, block_time=0, **ALWAYS) == 1
    with pytest.raises(MutexPausedError):
        flight("missing", 2, block_time=0, **ALWAYS)


@pytest.mark.parametrize("block_time", [0, 0.2])
@pytest.mark.parametrize("is_async", [False, True])
async def test_optional_work_runs_at_a_young_server_only_if_its_lock_is_free(young, is_async, block_time):
    async def in_task(key):
        return key

    optional = with_redismutex(young.url, lambda key: key, on_unavailable="run", block_time=block_time, **ALWAYS)
    work = optional(in_task if is_async else lambda key: key)
    with RedisMutex(young.url, **PATIENT).acquire("held"):
        for _ in range(3):
            assert await done(work("free")) == "free"
            with pytest.raises(BlockTimeExceedError):
                await done(work("held"))


def test_waiter_gets_its_lock_when_the_server_is_old_enough(own_server, key):
    began = time.monotonic()
    server = own_server(young=True)
    with RedisMutex(server.url, after_restart="always_pause", longest_lease=2, **PATIENT).acquire(key):
        assert time.monotonic() - began >= 2


def test_first_lock_succeeds_if_the_program_starts_together_with_its_server(own_server, key):
    server = own_server()
    server.kill()

    def start_late():
        time.sleep(0.2)
        server.start()

    with ThreadPoolExecutor(1) as pool:
        pool.submit(start_late)
        RedisMutex(server.url, expiry=5).acquire(key, block_time=PATIENCE).release()
