"""The end of a run and the result of a single flight travel with their release."""

from __future__ import annotations

import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis.asyncio

from redismutex import LockLost, RedisMutex, aio
from support.locks import requests
from support.processes import run_program
from support.replicas import PRIMARY_OPTIONS, add_replicas
from support.waiting import LONG_LEASE, PATIENT, end_other_tasks, eventually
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


def take_over(conn, key):
    conn.set(key, "a rival", ex=LONG_LEASE)


def test_run_hears_of_its_loss_although_its_end_was_refused_at_first(own_server):
    server = own_server()
    conn = server.client()
    turn = RedisMutex(server.url, **PATIENT).once("job", 10**8)
    take_over(conn, "job")
    conn.config_set("min-replicas-to-write", 1)
    with ThreadPoolExecutor() as pool:
        finished = pool.submit(turn.finish)
        eventually(lambda: "errorstat_NOREPLICAS" in conn.info("errorstats"))
        conn.config_set("min-replicas-to-write", 0)
        with pytest.raises(LockLost):
            finished.result()


def test_run_hears_of_its_loss_although_no_replica_had_its_end_at_first(own_server):
    server = own_server(*PRIMARY_OPTIONS)
    [replica] = add_replicas(server, own_server, count=1)
    conn = server.client()
    url = server.url_with(acknowledged_by=1)
    run_program([sys.executable, "-m", "redismutex", "pause", "--end", "--yes", "--url", url]).check_returncode()
    turn = RedisMutex(url, **PATIENT).once("job", 10**8)
    take_over(conn, "job")
    conn.config_resetstat()
    replica.signal("SIGSTOP")
    with ThreadPoolExecutor() as pool:
        finished = pool.submit(turn.finish)
        eventually(lambda: conn.info("commandstats").get("cmdstat_wait", {}).get("calls", 0) >= 5)
        replica.signal("SIGCONT")
        with pytest.raises(LockLost):
            finished.result()
