"""Log messages about acquisitions, long waits, failing renewals and lost locks."""

from __future__ import annotations

import logging
import re
import threading
import time
from collections.abc import Callable

import pytest
import redis
import redis.asyncio

from redismutex import LockLost, RedisMutex, aio
from redismutex._keys import quoted
from redismutex._log import rounded
from support.locks import queued, renewed
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENCE, SHORT_LEASE, eventually, eventually_async


def lines(caplog: pytest.LogCaptureFixture) -> list[tuple[str, str]]:
    return [(record.levelname, record.getMessage()) for record in caplog.records if record.name == "redismutex"]


def hold_for_a_second(conn: redis.StrictRedis, key: str) -> None:
    """The second begins when a waiter has queued."""
    conn.set(key, "somebody", ex=LONG_LEASE)
    threading.Thread(target=lambda: eventually(lambda: queued(conn, key)) and conn.pexpire(key, 1100)).start()


def test_the_log_tells_of_acquisitions_and_long_waits(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, "redismutex")
    begin = time.monotonic()
    with mutex.acquire_lock(key) as held:
        value = held.value
        # A stall makes a long wait of it.
        if time.monotonic() - begin < 1:
            assert any(level == "DEBUG" and f'acquired lock "{key}" in' in line for level, line in lines(caplog))
    hold_for_a_second(conn, key)
    with mutex.acquire_lock(key):
        assert any(level == "INFO" and f'acquired lock "{key}" after' in line for level, line in lines(caplog))
    assert value not in caplog.text


def test_the_log_tells_of_a_loss_once(
    mutex: RedisMutex, conn: redis.StrictRedis, key: str, caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(LockLost):
        with mutex.acquire_lock(key):
            conn.delete(key)
    assert [level for level, line in lines(caplog) if f'lost lock "{key}"' in line] == ["WARNING"]
    caplog.clear()
    mutex.on_lost = "log"
    with mutex.acquire_lock(key):
        conn.delete(key)
    assert [level for level, line in lines(caplog) if key in line] == ["WARNING"]


@pytest.mark.timed
def test_the_log_tells_of_renewals_that_fail_before_the_loss(
    own_server: Callable[..., Server], key: str, transport: str, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "redismutex")
    server = own_server()
    client = server.client(socket_timeout=None)
    mutex = RedisMutex(client, expiry=SHORT_LEASE, block_time=PATIENCE, renew=True, transport=transport)  # type: ignore[arg-type]
    begin = time.monotonic()
    guard = mutex.acquire(key)

    def told(words: str) -> bool:
        return any(words in line for _, line in lines(caplog))

    eventually(renewed(guard))
    # After a stall, the renewal is rightly reported as overdue: at about half of the lease.
    assert not told(f'could not renew lock "{key}"') or time.monotonic() - begin > 0.45 * SHORT_LEASE
    server.signal("SIGSTOP")
    eventually(lambda: told(f'could not renew lock "{key}"'))
    assert guard.is_valid()
    server.signal("SIGCONT")
    eventually(lambda: told(f'renewal works again: lock "{key}"'))
    server.signal("SIGSTOP")
    try:
        eventually(lambda: told(f'lost lock "{key}"'))
    finally:
        server.signal("SIGCONT")


def test_a_slow_log_handler_costs_no_lock(conn: redis.StrictRedis, key: str, transport: str) -> None:
    is_stuck, may_go_on = threading.Event(), threading.Event()

    class Slow(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            if threading.current_thread() is not threading.main_thread():
                is_stuck.set()
                may_go_on.wait(PATIENCE)

    handler, logger = Slow(), logging.getLogger("redismutex")
    logger.addHandler(handler)
    try:
        mutex = RedisMutex(conn, expiry=SHORT_LEASE, renew=True, transport=transport)  # type: ignore[arg-type]
        taken, kept = mutex.acquire(key), mutex.acquire(key + "2")
        conn.delete(key)
        assert taken.lost.wait(PATIENCE) and is_stuck.wait(PATIENCE)
        eventually(renewed(kept))
    finally:
        may_go_on.set()
        logger.removeHandler(handler)
    kept.release()


def test_the_log_tells_why_renewals_fail(
    own_server: Callable[..., Server], key: str, transport: str, caplog: pytest.LogCaptureFixture
) -> None:
    server = own_server()
    mutex = RedisMutex(server.client(), expiry=SHORT_LEASE, block_time=PATIENCE, renew=True, transport=transport)  # type: ignore[arg-type]
    with pytest.raises(LockLost), mutex.acquire(key) as guard:
        server.client().config_set("min-replicas-to-write", 1)
        eventually(lambda: f'could not renew lock "{key}"' in caplog.text)
        assert any(f'could not renew lock "{key}"' in line and "NOREPLICAS" in line for _, line in lines(caplog))
        assert guard.lost.wait(PATIENCE)


def test_outage_of_many_renewals_is_logged_once_with_its_end(
    own_server: Callable[..., Server], key: str, transport: str, caplog: pytest.LogCaptureFixture
) -> None:
    client = own_server().client()
    mutex = RedisMutex(client, expiry=SHORT_LEASE, block_time=PATIENCE, renew=True, transport=transport)  # type: ignore[arg-type]

    def levels(words: str) -> list[str]:
        return [level for level, line in lines(caplog) if key in line and words in line]

    guards = [mutex.acquire(f"{key}:{number}") for number in range(3)]
    client.config_set("min-replicas-to-write", 1)
    assert all(guard.lost.wait(PATIENCE) for guard in guards)
    eventually(lambda: len(levels("lost lock")) == 3)
    assert levels("fault): NOREPLICAS") == ["WARNING"]

    # That outage has outlasted its locks, and must not hide the next one.
    client.config_set("min-replicas-to-write", 0)
    with mutex.acquire(key):
        caplog.clear()
        client.config_set("min-replicas-to-write", 1)
        eventually(lambda: levels("fault): NOREPLICAS"))
        client.config_set("min-replicas-to-write", 0)
        assert eventually(lambda: levels("works again"))[0] == "WARNING"


@pytest.mark.parametrize("finder", ["release", "extend", "renewal"])
def test_loss_names_its_cause(
    conn: redis.StrictRedis, key: str, transport: str, finder: str, caplog: pytest.LogCaptureFixture
) -> None:
    mutex = RedisMutex(conn, expiry=SHORT_LEASE, renew=finder == "renewal", transport=transport)  # type: ignore[arg-type]
    guard = mutex.acquire(key)
    conn.delete(key)
    cause = f'"{key}".* no longer ours.*the key was deleted'
    if finder == "renewal":
        eventually(lambda: f'lost lock "{key}"' in caplog.text)
    if finder == "extend":
        with pytest.raises(LockLost, match=cause):
            guard.extend(LONG_LEASE)
    for call in (guard.release, guard.__enter__):
        with pytest.raises(LockLost, match=cause):
            call()
    assert len(re.findall(cause, caplog.text)) == 1


def test_keys_are_quoted_and_escaped() -> None:
    assert quoted("é'\"\\\n\x1b\u202e") == r'''"é'\"\\\n\x1b\u202e"'''
    assert quoted(b"a\n") == r'"a\n"'


def test_durations_are_rounded() -> None:
    texts = {0: "0s", 1e-6: "1ms", 0.2004: "200ms", 0.9996: "1s", 1.46: "1.5s", 9.96: "10s", 28.6: "29s"}
    texts |= {303: "5m 03s", 3599.7: "1h 00m"}
    assert {seconds: rounded(seconds) for seconds in texts} == texts


# --- in an event loop


async def test_the_log_tells_all_of_asyncio_too(
    own_server: Callable[..., Server], key: str, transport: str, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, "redismutex")
    server = own_server()
    client = redis.asyncio.from_url(server.url)
    mutex = aio.RedisMutex(
        client, delay=0.1, expiry=SHORT_LEASE, block_time=PATIENCE, renew=True, transport=transport
    )  # type: ignore[arg-type]

    def told(level: str, words: str) -> bool:
        return any(level == one and words in line for one, line in lines(caplog))

    begin = time.monotonic()
    async with mutex.acquire_lock(key, expiry=LONG_LEASE) as held:
        value = held.value
        assert told("DEBUG", f'acquired lock "{key}" in') or time.monotonic() - begin >= 1
    hold_for_a_second(server.client(), key)
    async with mutex.acquire_lock(key):
        assert told("INFO", f'acquired lock "{key}" after')
    guard = await mutex.acquire(key)
    server.client().config_set("min-replicas-to-write", 1)
    await eventually_async(lambda: told("WARNING", f'could not renew lock "{key}"'))
    assert told("WARNING", "NOREPLICAS") and guard.is_valid()
    server.client().config_set("min-replicas-to-write", 0)
    await eventually_async(lambda: told("WARNING", f'renewal works again: lock "{key}"'))
    server.client().delete(key)
    await eventually_async(lambda: told("WARNING", f'lost lock "{key}"'))
    assert value not in caplog.text
    await client.aclose()
