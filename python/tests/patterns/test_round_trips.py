"""The end of a run and the result of a single flight travel with their release."""

from __future__ import annotations

import pytest
import redis.asyncio

from redismutex import RedisMutex, aio
from support.locks import requests
from support.waiting import PATIENT, end_other_tasks
from support.waiting import done as result_of


async def run(mutex, key):
    turn = await result_of(mutex.once(key, 10**8))
    await result_of(turn.finish())


async def compute(mutex, key):
    assert await result_of(mutex.get_or_compute(key, lambda: b"result")) == b"result"


@pytest.mark.parametrize("is_async", [False, True])
async def test_run_takes_four_requests_and_a_computation_two(quiet_server, quiet_conn, transport, is_async):
    client = redis.asyncio.Redis(host=quiet_server.host, port=quiet_server.port, db=1) if is_async else quiet_conn
    mutex = (aio.RedisMutex if is_async else RedisMutex)(client, transport=transport, **PATIENT)
    counts = {}
    try:
        for work in (run, compute):
            key = work.__name__
            await work(mutex, f"first {key}")
            before = requests(quiet_conn)
            await work(mutex, key)
            counts[key] = requests(quiet_conn) - before
            assert not quiet_conn.exists(key)
    finally:
        await end_other_tasks()
        await result_of(client.connection_pool.disconnect())
    assert counts == {"run": 4, "compute": 2}
