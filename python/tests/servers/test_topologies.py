"""Sentinel, Redis Cluster and quorums of independent servers, for threads and for asyncio."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import fakeredis
import pytest
import redis
import redis.asyncio

from redismutex import MutexConfigError, RedisMutex, aio
from support.host import unix_only
from support.locks import works
from support.servers import Server, follows, free_port, port_of, promoted
from support.waiting import PATIENT, SHORT_LEASE, eventually

# --- a cluster


def test_key_with_odd_braces_works_on_a_cluster(cluster: redis.StrictRedis, key: str) -> None:
    client = redis.RedisCluster(host="127.0.0.1", port=port_of(cluster))
    url = f"redis+cluster://127.0.0.1:{port_of(cluster)}"
    for mutex in (RedisMutex(client), RedisMutex(client, transport="client"), RedisMutex(url)):
        works(mutex, cluster, "a}" + key + "{b")
    assert RedisMutex(client).transport == "native"
    client.close()


# --- Sentinel


@pytest.mark.parametrize(("library", "kind"), [(redis, RedisMutex), (redis.asyncio, aio.RedisMutex)])
async def test_client_of_a_replica_is_refused(library, kind):
    with pytest.raises(MutexConfigError, match="master_for"):
        kind(library.Sentinel([("127.0.0.1", free_port())]).slave_for("it"))


# --- failovers


@pytest.fixture
def cluster_failover(
    cluster: redis.StrictRedis, own_server: Callable[..., Server]
) -> tuple[str, Callable[[], None]]:
    replica = redis.StrictRedis(host="127.0.0.1", port=own_server("--cluster-enabled", "yes").port)
    replica.execute_command("CLUSTER", "MEET", "127.0.0.1", port_of(cluster))

    def fail_over() -> None:
        node = cluster.execute_command("CLUSTER", "MYID")
        eventually(lambda: node in replica.execute_command("CLUSTER", "NODES", NEVER_DECODE=True))
        replica.execute_command("CLUSTER", "REPLICATE", node)
        eventually(lambda: follows(replica))
        replica.execute_command("CLUSTER", "FAILOVER", "TAKEOVER")
        eventually(lambda: promoted(replica))

    return f"redis+cluster://127.0.0.1:{port_of(cluster)}", fail_over


@pytest.mark.parametrize("kind", ["sentinel_failover", "cluster_failover"])
@unix_only
async def test_lock_of_a_task_outlives_a_failover(kind: str, request: pytest.FixtureRequest, key: str) -> None:
    url, fail_over = request.getfixturevalue(kind)
    mutex = aio.RedisMutex(url, renew=True, expiry=SHORT_LEASE, longest_lease=SHORT_LEASE, block_time=None)
    async with mutex.acquire(key) as guard:
        waiter = asyncio.ensure_future(mutex.acquire(key))
        await asyncio.to_thread(fail_over)
        # The lease would have ended by then.
        assert not await wait_for(guard.lost, SHORT_LEASE)
        assert guard.is_valid() and not waiter.done()
    async with await waiter as second:
        assert second.fence is not None and guard.fence is not None and second.fence > guard.fence


async def wait_for(lost: aio.Lost, seconds: float) -> bool:
    try:
        return await asyncio.wait_for(lost.wait(), seconds)
    except asyncio.TimeoutError:
        return False


# --- servers that vote


@pytest.fixture
def voters(own_server: Callable[..., Server]) -> list[Server]:
    return [own_server() for _ in range(3)]


def test_several_servers_vote(voters: list[Server], key: str) -> None:
    urls, clients = [server.url for server in voters], [server.client() for server in voters]
    for places in (urls, clients, (urls[0], clients[1], clients[2])):
        mutex = RedisMutex(places, delay=0.1, **PATIENT)
        with mutex.acquire_lock(key):
            assert sum(client.exists(key) for client in clients) >= 2
            assert RedisMutex(urls).try_acquire(key) is None
        eventually(lambda: not any(client.exists(key) for client in clients))
    voters[0].kill()
    with RedisMutex(urls, **PATIENT).acquire_lock(key):
        assert clients[1].exists(key) and clients[2].exists(key)
    with pytest.raises(MutexConfigError, match="several"):
        RedisMutex(clients, transport="client")
    with pytest.raises(MutexConfigError, match="cannot be one of several"):
        RedisMutex([fakeredis.FakeRedis(), *urls])
