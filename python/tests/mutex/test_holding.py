"""`with` blocks, releases and waiting: regression tests for the bugs of 1.0.0."""

from __future__ import annotations

import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from decimal import Decimal
from fractions import Fraction
from typing import Any

import pytest
import redis

from redismutex import (
    BlockTimeExceedError,
    LockLost,
    MutexConfigError,
    MutexLockError,
    MutexUnlockError,
    RedisMutex,
    with_redismutex,
)
from support.locks import has_lease, leftovers, queued, requests
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, eventually


class Body(BaseException):
    pass


@pytest.mark.parametrize("error", [KeyError, KeyboardInterrupt, SystemExit, GeneratorExit, Body])
def test_exceptions_in_the_body_come_out(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str, error: type[BaseException]
) -> None:
    with pytest.raises(error):
        with mutex.acquire_lock(key):
            raise error
    with pytest.raises(error):
        with mutex.acquire(key):
            raise error
    assert leftovers(conn, key) == []


def test_error_of_the_body_comes_before_that_of_the_release(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str, caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(KeyError) as caught:
        with mutex.acquire_lock(key):
            conn.delete(key)
            raise KeyError(key)
    assert "could not be released" in caplog.text
    assert "could not be released" in "".join(getattr(caught.value, "__notes__", ["could not be released"]))


def test_loss_is_raised_or_logged(
    conn: redis.StrictRedis, key: str, transport: str, caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(LockLost) as caught:
        with RedisMutex(conn, transport=transport, **PATIENT).acquire_lock(key):
            conn.delete(key)
    assert isinstance(caught.value, MutexUnlockError)
    assert caught.value.key == key

    @with_redismutex(conn, key, on_lost="log", transport=transport, **PATIENT)
    def works() -> str:
        conn.delete(key)
        return "done"

    assert works() == "done"
    assert "no longer ours" in caplog.text


def test_lock_of_the_next_owner_is_never_deleted(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    mutex.acquire_lock(key)
    conn.set(key, mutex.value + "x")
    with pytest.raises(LockLost):
        mutex.release_lock()
    assert conn.exists(key)


def test_client_may_decode_its_replies(server: Any, conn: redis.StrictRedis, key: str, transport: str) -> None:
    decoding = server.client(decode_responses=True)
    mutex = RedisMutex(decoding, transport=transport, **PATIENT)
    with mutex.acquire_lock(key):
        assert decoding.get(key) == mutex.value
        holder = mutex.holder(key)
        assert holder is not None
        assert holder.value == mutex.value
    assert leftovers(conn, key) == []
    decoding.connection_pool.disconnect()


@pytest.mark.parametrize("foreign", [b"\xff\xfe", b"", ["a list"]])
def test_values_of_other_programs_are_busy_locks(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str, foreign: Any
) -> None:
    def put() -> None:
        conn.delete(key)
        if isinstance(foreign, list):
            conn.rpush(key, *foreign)
        else:
            conn.set(key, foreign)

    mutex.acquire_lock(key)
    put()
    with pytest.raises(MutexUnlockError):
        mutex.release_lock()
    assert conn.exists(key)
    mutex.block_time = 0.2
    with pytest.raises(MutexConfigError if isinstance(foreign, list) else BlockTimeExceedError):
        mutex.acquire_lock(key)
    assert conn.exists(key)


def test_error_names_the_key(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    conn.set(key, "somebody", ex=LONG_LEASE)
    mutex.blocking = False
    with pytest.raises(MutexLockError, match=key) as caught:
        mutex.acquire_lock(key)
    assert caught.value.key == key


def test_second_acquire_is_refused_at_once(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    with mutex.acquire_lock(key):
        value, begin = mutex.value, time.monotonic()
        with pytest.raises(MutexLockError, match="already"):
            mutex.acquire_lock(key)
        with pytest.raises(MutexLockError):
            mutex.lock()
        assert time.monotonic() - begin < PATIENCE
        assert (mutex.key, mutex.value) == (key, value)
    assert leftovers(conn, key) == []


@pytest.mark.timed
def test_second_acquire_works_once_the_first_has_expired(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str
) -> None:
    mutex.acquire_lock(key, expiry=0.2)
    time.sleep(0.25)
    with mutex.acquire_lock(key):
        assert conn.get(key) == mutex.value.encode()
    assert mutex.key is None


def test_key_of_bytes_is_the_same_as_one_of_text(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    with mutex.acquire_lock(key):
        begin = time.monotonic()
        with pytest.raises(MutexLockError, match="already"):
            mutex.acquire_lock(key.encode())
        assert time.monotonic() - begin < PATIENCE
    assert leftovers(conn, key) == []


def test_block_tells_its_loss_though_it_acquired_the_lock_anew(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str
) -> None:
    with pytest.raises(LockLost):
        with mutex.acquire_lock(key) as outer:
            # After a stall, this lease can end even before the request is sent.
            with contextlib.suppress(LockLost):
                outer.extend(0.1)
            conn.pexpire(key, 100)
            eventually(lambda: not conn.exists(key))
            with mutex.acquire_lock(key):
                assert mutex.is_valid()
    assert mutex.key is None


def test_blocks_may_be_nested(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    with mutex.acquire_lock(key):
        outer = mutex.value
        with mutex.acquire_lock(key + "2"):
            assert mutex.key == key + "2"
        assert (mutex.key, mutex.value) == (key, outer)
    assert leftovers(conn, key) + leftovers(conn, key + "2") == []


def test_a_release_after_an_inner_acquisition_spares_the_lock_of_the_outer_block(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str
) -> None:
    """`try: mutex.acquire_lock(key) ... finally: mutex.release_lock()`, where that lock is busy or
    was released by its own block."""
    conn.set(key + "2", "somebody", ex=LONG_LEASE)
    with mutex.acquire_lock(key):
        with pytest.raises(MutexUnlockError):
            try:
                mutex.acquire_lock(key + "2", blocking=False)
            finally:
                mutex.release_lock()
        assert conn.exists(key)
    with mutex.acquire_lock(key):
        with mutex.acquire_lock(key + "3"):
            pass
        with pytest.raises(MutexUnlockError):
            mutex.release_lock()
        assert conn.exists(key)
    with mutex.acquire_lock(key):
        mutex.release_lock()
        assert not conn.exists(key)


def test_two_locks_may_be_left_by_two_blocks(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    first, second = mutex.acquire_lock(key), mutex.acquire_lock(key + "2")
    with first:
        with second:
            assert mutex.key == key + "2"
        assert conn.exists(key, key + "2") == 1
    assert mutex.key is None
    assert leftovers(conn, key) + leftovers(conn, key + "2") == []


@pytest.mark.timed
def test_thread_does_not_release_the_lock_of_another(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    mutex.acquire_lock(key, expiry=0.3)
    taken, go = threading.Event(), threading.Event()

    def next_owner() -> None:
        mutex.acquire_lock(key)
        taken.set()
        go.wait(PATIENCE)
        mutex.release_lock()

    thread = threading.Thread(target=next_owner)
    thread.start()
    assert taken.wait(PATIENCE)
    with pytest.raises(MutexUnlockError):
        mutex.release_lock()
    assert conn.exists(key)
    go.set()
    thread.join()
    assert leftovers(conn, key) == []


def test_block_without_a_lock_is_refused(mutex: RedisMutex) -> None:
    with pytest.raises(MutexLockError, match="acquire_lock"):
        with mutex:
            pytest.fail("the body ran unprotected")


def test_one_lock_does_not_protect_two_blocks(mutex: RedisMutex, conn: redis.StrictRedis, key: str) -> None:
    """The inner one would release it, and the rest of the outer one run without."""
    with mutex.acquire_lock(key):
        with pytest.raises(MutexLockError, match="acquire_lock"):
            with mutex:
                pytest.fail("it was entered")
        assert mutex.owned
    assert leftovers(conn, key) == []


@pytest.mark.parametrize(("block_time", "delay"), [(1, 0.5), (0.6, 0.1), (0.2, 0.2), (0.2, LONG_LEASE)])
def test_block_time_is_kept(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str, block_time: float, delay: float
) -> None:
    conn.set(key, "somebody", ex=LONG_LEASE)
    mutex.block_time, mutex.delay = block_time, delay
    begin = time.monotonic()
    with pytest.raises(BlockTimeExceedError):
        mutex.acquire_lock(key)
    assert block_time <= time.monotonic() - begin < PATIENCE
    assert leftovers(conn, key) == [key]


def test_wall_clock_does_not_matter(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    conn.set(key, "somebody", ex=LONG_LEASE)
    mutex.block_time = 0.3
    times = iter(range(10**9, 0, -(10**6)))
    monkeypatch.setattr(time, "time", lambda: float(next(times)))
    begin = time.monotonic()
    with pytest.raises(BlockTimeExceedError):
        mutex.acquire_lock(key)
    assert 0.3 <= time.monotonic() - begin < PATIENCE


def test_block_time_of_zero_tries_once(conn: redis.StrictRedis, key: str, transport: str) -> None:
    for delay in (0, 0.5):
        mutex = RedisMutex(conn, block_time=0, delay=delay, expiry=LONG_LEASE, transport=transport)
        with mutex.acquire_lock(key):
            with pytest.raises(BlockTimeExceedError):
                RedisMutex(conn, block_time=0, delay=delay, transport=transport).acquire_lock(key)


def test_settings_are_checked_early(conn: redis.StrictRedis) -> None:
    for wrong in (-1, float("nan"), float("inf"), 1e12):
        for name in ("block_time", "delay", "expiry", "max_hold"):
            with pytest.raises(ValueError, match=name):
                RedisMutex(conn, **{name: wrong})
            with pytest.raises(ValueError, match=name):
                setattr(RedisMutex(conn), name, wrong)
    for wrong in ("5", None, True, []):
        with pytest.raises(TypeError, match="expiry"):
            RedisMutex(conn, expiry=wrong)
    for expiry in (0, 0.001):
        with pytest.raises(MutexConfigError, match="expiry"):
            RedisMutex(conn, expiry=expiry)


@pytest.mark.parametrize("length", [Decimal("20.5"), Fraction(41, 2), timedelta(seconds=20.5)])
def test_times_may_be_numbers_of_any_kind(conn: redis.StrictRedis, key: str, length: Any) -> None:
    begin = time.monotonic()
    with RedisMutex(conn, expiry=length).acquire(key, block_time=length) as guard:
        assert has_lease(conn, key, 20.5, begin)
        assert 0 < guard.remaining() < 20.5


def test_delay_of_zero_does_not_spin(quiet_conn: redis.StrictRedis, key: str) -> None:
    quiet_conn.set(key, "somebody", ex=LONG_LEASE)
    mutex = RedisMutex(quiet_conn, block_time=0.2, delay=0, transport="client")
    before = requests(quiet_conn)
    with pytest.raises(BlockTimeExceedError):
        mutex.acquire_lock(key)
    assert requests(quiet_conn) - before < 300


def test_rules_for_waiting_do_not_hold_without_waiting(conn: redis.StrictRedis, key: str) -> None:
    for settings in ({"expiry": 3}, {"block_time": 1, "delay": 2}):
        with RedisMutex(conn, blocking=False, **settings).acquire_lock(key, expiry=LONG_LEASE):
            pass


def test_equal_settings_are_fine_and_renewal_lifts_the_rule(conn: redis.StrictRedis) -> None:
    RedisMutex(conn, block_time=7, delay=7, expiry=7)
    RedisMutex(conn, block_time=60, expiry=7, renew=True)


def test_blocking_may_be_turned_on_later(conn: redis.StrictRedis, key: str) -> None:
    mutex = RedisMutex(conn, blocking=False, delay=0.1, **PATIENT)
    with ThreadPoolExecutor() as pool:
        with RedisMutex(conn, **PATIENT).acquire(key):
            with pytest.raises(MutexLockError):
                mutex.acquire_lock(key)
            mutex.blocking = True
            waiter = pool.submit(lambda: mutex.acquire_lock(key).release())
            eventually(lambda: queued(conn, key) or waiter.done())
            assert not waiter.done()
        waiter.result(PATIENCE)
