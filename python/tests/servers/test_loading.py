"""`once` at a server that is loading its data."""

import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
import redis

from redismutex import Done, MutexUnavailableError, RedisMutex
from support.waiting import PATIENCE, eventually

# No test should meet the end of its period.
DAYS = timedelta(days=1000)
KEYS = 5000


def restart_and_load(server):
    """Returns a function that lets the load end."""
    server.client().eval("for i = 1, ARGV[1] do redis.call('set', i, string.rep('x', 1024)) end", 0, KEYS)
    server.client().save()
    server.kill()
    server.options += ("--key-load-delay", "20000", "--loading-process-events-interval-bytes", "1024")
    server.start()
    return lambda: server.client().config_set("key-load-delay", 0)


def new_mutex(server, transport, block_time):
    # The client's own retries would hide the first seconds of the load.
    client = redis.Redis(connection_pool=redis.ConnectionPool.from_url(server.url))
    return RedisMutex(client, transport=transport, block_time=block_time, renew=True)


def test_once_waits_for_the_load_and_then_obeys_the_last_run(own_server, transport):
    server = own_server("--rdbcompression", "no")
    mutex = new_mutex(server, transport, PATIENCE)
    with mutex.once("done", DAYS):
        pass
    end_load = restart_and_load(server)
    with ThreadPoolExecutor() as pool:
        try:
            done = pool.submit(mutex.once, "done", DAYS)
            missed = pool.submit(mutex.once, "missed", DAYS, max_late=1)
            due = pool.submit(mutex.once, "due", DAYS)
            eventually(lambda: due.done() or "loading" in str(mutex.wait_trouble("due")))
        finally:
            end_load()
        assert isinstance(done.result(), Done) and done.result().last.exit_code == 0
        assert isinstance(missed.result(), Done) and missed.result().last.tries == 0
        with due.result() as turn:
            assert turn.is_valid()
    assert mutex.wait_trouble("due") is None


def test_once_gives_up_a_load_after_its_block_time(own_server, transport):
    server = own_server("--rdbcompression", "no")
    restart_and_load(server)
    mutex = new_mutex(server, transport, 0.5)
    began = time.monotonic()
    with pytest.raises(MutexUnavailableError, match="loading"):
        mutex.once("due", DAYS)
    assert time.monotonic() - began >= 0.5
    assert mutex.wait_trouble("due") is None
