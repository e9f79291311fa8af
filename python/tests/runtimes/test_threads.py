"""One mutex in several threads: ownership, shared connections, renewal, and notice of a lost
lock."""

from __future__ import annotations

import itertools
import sys
import threading
import time
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Callable

import pytest
import redis

import redismutex
from redismutex import Guard, LockLost, MutexUnavailableError, MutexUnlockError, RedisMutex
from redismutex._runtime.scheduler import Scheduler
from redismutex._runtime.threads import ProcessLocal
from support.locks import leftovers, queued, renewed, rests
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, SHORT_LEASE, eventually


def test_one_object_in_many_threads(conn: redis.StrictRedis, key: str, transport: str) -> None:
    mutex = RedisMutex(conn, delay=0.02, transport=transport, **PATIENT)
    inside, most, fences = 0, 0, []

    def work(_: int) -> None:
        nonlocal inside, most
        with mutex.acquire_lock(key):
            inside += 1
            most = max(most, inside)
            fences.append(mutex.fence)
            assert mutex.key == key
            time.sleep(0.002)
            inside -= 1
        assert mutex.key is None

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(work, range(40)))
    assert most == 1
    assert fences == sorted(set(fences))
    assert len(fences) == 40
    assert leftovers(conn, key) == []


def test_a_thread_sees_only_what_is_its_own(conn: redis.StrictRedis, key: str) -> None:
    mutex = RedisMutex(conn, **PATIENT)
    seen: list[object] = []

    def other() -> None:
        seen.append(mutex.key)
        with pytest.raises(MutexUnlockError):
            mutex.release_lock()

    with mutex.acquire_lock(key):
        thread = threading.Thread(target=other)
        thread.start()
        thread.join()
        assert conn.get(key) == mutex.value.encode()
    assert seen == [None]


def test_a_guard_goes_from_thread_to_thread(conn: redis.StrictRedis, key: str, transport: str) -> None:
    guard = RedisMutex(conn, transport=transport, **PATIENT).acquire(key)
    outcomes: list[object] = []

    def give_back(guard: Guard) -> None:
        try:
            outcomes.append(guard.release())
        except MutexUnlockError as error:
            outcomes.append(error)

    threads = [threading.Thread(target=give_back, args=(guard,)) for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert sorted(type(outcome).__name__ for outcome in outcomes) == ["MutexUnlockError", "NoneType"]
    assert leftovers(conn, key) == []


def test_64_waiting_threads_use_one_connection_and_do_not_poll(
    quiet_server: Server, quiet_conn: redis.StrictRedis, key: str
) -> None:
    mutex = RedisMutex(quiet_server.url, **PATIENT)
    guard = mutex.acquire(key)
    before = len(quiet_conn.client_list())

    def work() -> None:
        with mutex.acquire(key):
            pass

    threads = [threading.Thread(target=work) for _ in range(64)]
    for thread in threads:
        thread.start()
    eventually(lambda: quiet_conn.zcard(f"redismutex:{{{key}}}:queue") == 64)
    # Each looks at its place once more when it has queued.
    eventually(lambda: rests(quiet_conn))
    assert len(quiet_conn.client_list()) <= before
    guard.release()
    for thread in threads:
        thread.join(PATIENCE)
    assert leftovers(quiet_conn, key) == []


def test_mutexes_of_one_client_share_a_connection(quiet_conn: redis.StrictRedis, key: str) -> None:
    mutexes = [RedisMutex(quiet_conn, **PATIENT) for _ in range(5)]
    with mutexes[0].acquire_lock(key):
        before = len(quiet_conn.client_list())
        for number, mutex in enumerate(mutexes[1:]):
            with mutex.acquire_lock(f"{key}:{number}"):
                pass
        assert len(quiet_conn.client_list()) <= before


def test_others_run_while_one_waits(conn: redis.StrictRedis, key: str) -> None:
    conn.set(key, "somebody", ex=LONG_LEASE)
    with ThreadPoolExecutor(1) as pool:
        waiter = pool.submit(RedisMutex(conn, **PATIENT).acquire, key)
        eventually(lambda: queued(conn, key))
        # If the waiter kept the GIL from one poll to the next, these would outlast its block_time.
        for _ in range(4 * PATIENCE):
            time.sleep(0.001)
        conn.delete(key)
        waiter.result().release()


def test_loss_by_the_clock(conn: redis.StrictRedis, key: str, transport: str) -> None:
    mutex = RedisMutex(conn, delay=0.1, transport=transport, **PATIENT)
    with mutex.acquire(key) as guard:
        assert not guard.lost.is_set()
        assert guard.lost.wait(0.05) is False
    # On Windows, `time.monotonic` has steps of 16 ms.
    begin = time.perf_counter()
    guard = mutex.acquire(key, expiry=0.3)
    assert guard.lost.wait(PATIENCE) is True
    assert time.perf_counter() - begin > 0.29
    assert not guard.is_valid()
    assert guard.remaining() == 0
    with pytest.raises(LockLost):
        guard.extend(1)
    # We give up a little earlier than the server, which had it for us up to now.
    eventually(lambda: not conn.exists(key))
    with pytest.raises(LockLost):
        guard.release()


def test_a_release_ends_the_wait_for_a_loss(conn: redis.StrictRedis, key: str, transport: str) -> None:
    guard = RedisMutex(conn, transport=transport, **PATIENT).acquire(key)
    waited: list[bool] = []
    thread = threading.Thread(target=lambda: waited.append(guard.lost.wait()))
    thread.start()
    time.sleep(0.1)
    guard.release()
    thread.join(PATIENCE)
    assert waited == [False]


def test_renewal(conn: redis.StrictRedis, key: str, transport: str) -> None:
    mutex = RedisMutex(conn, block_time=PATIENCE, expiry=SHORT_LEASE, renew=True, transport=transport)
    guard = mutex.acquire(key)
    eventually(renewed(guard))
    assert conn.get(key) == guard.value.encode()
    conn.set(key, "thief", ex=LONG_LEASE)
    assert guard.lost.wait(PATIENCE)
    with pytest.raises(LockLost):
        guard.release()
    assert conn.get(key) == b"thief"


def test_an_extension_to_less_is_renewed_in_time(conn: redis.StrictRedis, key: str, transport: str) -> None:
    guard = RedisMutex(conn, renew=True, transport=transport, **PATIENT).acquire(key)
    guard.extend(SHORT_LEASE)
    eventually(renewed(guard))
    guard.release()


@pytest.mark.timed
def test_no_renewal_waits_for_a_server_that_is_out_of_reach(
    own_server: Callable[..., Server], conn: redis.StrictRedis, key: str
) -> None:
    """Where it has to be given something back, by a client that does not give up soon."""
    server = own_server()
    client = server.client()
    thrown_away = RedisMutex(client, transport="client", **PATIENT).acquire(key)
    guard = RedisMutex(conn, expiry=SHORT_LEASE, block_time=PATIENCE, renew=True, transport="client").acquire(key)
    server.signal("SIGSTOP")
    try:
        del thrown_away
        eventually(renewed(guard))
    finally:
        server.signal("SIGCONT")
    guard.release()
    eventually(lambda: leftovers(client, key) == [])
    client.connection_pool.disconnect()


@pytest.mark.parametrize("line", range(3))
def test_release_during_a_renewal_does_not_stop_other_renewals(line):
    """On Python 3.9 and without the GIL, another thread can cancel a job between any two lines."""
    jobs = Scheduler()
    job = jobs.add(LONG_LEASE, lambda: None)
    lines = itertools.count()

    def cancel_at_line(_frame, event, _argument):
        if event == "line" and next(lines) == line:
            job.cancel()
        return cancel_at_line

    sys.settrace(cancel_at_line)
    jobs.reschedule(job, 0.0)
    sys.settrace(None)
    done = threading.Event()
    jobs.add(0.0, done.set)
    assert done.wait(PATIENCE)


@pytest.mark.parametrize("line", range(8))
def test_racing_threads_get_the_same_process_local(line):
    """Without the GIL, another thread can make the object between any two lines."""
    local = ProcessLocal(object)
    lines = itertools.count()
    made = []

    def make_at_line(frame, event, _argument):
        if event == "line" and frame.f_code.co_name == "__call__" and next(lines) == line:
            made.append(local())
        return make_at_line

    sys.settrace(make_at_line)
    made.append(local())
    sys.settrace(None)
    assert set(made) == {local()}


def test_nothing_is_kept_of_a_released_lock(conn: redis.StrictRedis, key: str) -> None:
    mutex = RedisMutex(conn, expiry=3600, renew=True, transport="client")

    def kept() -> int:
        ours = tracemalloc.Filter(True, str(Path(redismutex.__file__).with_name("*")))
        return sum(trace.size for trace in tracemalloc.take_snapshot().filter_traces([ours]).traces)

    tracemalloc.start()
    try:
        for _ in range(1000):
            mutex.acquire(key).release()
        # The thread that renews may be late to hear of the last ones.
        eventually(lambda: kept() < 100_000)
    finally:
        tracemalloc.stop()


def test_no_renewal_unless_asked_for(conn: redis.StrictRedis, key: str, transport: str) -> None:
    mutex = RedisMutex(conn, delay=0.1, transport=transport, **PATIENT)
    guard = mutex.acquire(key, expiry=0.3)
    eventually(lambda: not conn.exists(key))
    assert not guard.is_valid()


def test_max_hold_ends_renewal(conn: redis.StrictRedis, key: str) -> None:
    """Both transports share one wait."""
    settings: Any = {"expiry": SHORT_LEASE, "max_hold": SHORT_LEASE * 1.5, "renew": True}
    guards = [RedisMutex(conn, transport=way, **settings).acquire(key + way) for way in ("native", "client")]
    first_end = time.monotonic() + SHORT_LEASE
    # `renewed` may miss a renewal between two polls, and `max_hold` allows two at most.
    eventually(lambda: all(max(first_end - time.monotonic(), 0) < guard.remaining() for guard in guards))
    assert all(guard.lost.wait(PATIENCE) for guard in guards)
    eventually(lambda: not conn.exists(*(guard.key for guard in guards)))


def test_a_guard_thrown_away_is_given_back(conn: redis.StrictRedis, key: str, transport: str) -> None:
    mutex = RedisMutex(conn, transport=transport, renew=True, **PATIENT)
    guard = mutex.acquire(key)
    del guard
    eventually(lambda: leftovers(conn, key) == [])


def test_a_leaked_guard_is_not(conn: redis.StrictRedis, key: str, transport: str) -> None:
    mutex = RedisMutex(conn, transport=transport, expiry=0.6, block_time=PATIENCE, renew=True)
    begin = time.monotonic()
    guard = mutex.acquire(key)
    guard.leak()
    del guard
    eventually(lambda: not conn.exists(key))
    # It has expired, and was not released.
    assert time.monotonic() - begin >= 0.59


@pytest.mark.timed
def test_a_release_ends_an_extension_of_another_thread(own_server: Callable[..., Server], key: str) -> None:
    """Else it would last as long as the lease, and nobody would hear Ctrl-C."""
    server = own_server(patient=False)
    guard = RedisMutex(server.url, **PATIENT).acquire(key)
    refused: list[BaseException] = []

    def extend() -> None:
        try:
            guard.extend(50)
        except MutexUnlockError as error:
            refused.append(error)

    server.signal("SIGSTOP")
    thread = threading.Thread(target=extend)
    thread.start()
    time.sleep(0.3)
    begun = time.monotonic()
    with pytest.raises(MutexUnavailableError):
        guard.release()
    thread.join()
    # It waits two seconds for an answer.
    assert time.monotonic() - begun < PATIENCE
    assert len(refused) == 1
