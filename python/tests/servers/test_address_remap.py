"""Cluster clients with `address_remap`, on nodes that announce ports where nothing listens."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import inspect
import socket
import sys
import threading
import weakref
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
import redis.asyncio
import valkey
import valkey.asyncio
from redis.crc import key_slot

from redismutex import MutexConfigError, MutexPausedError, MutexUnavailableError, RedisMutex, aio
from support.clusters import NODE_OPTIONS, add_replica, cluster_command, form_cluster
from support.host import unix_only
from support.processes import run_program
from support.relay import Relay
from support.runtimes import PATCH
from support.servers import Server, follows, free_port, promoted
from support.tls import Encrypted
from support.waiting import LONG_LEASE, PATIENCE, PATIENT, eventually

HOST = "127.0.0.1"
Address = tuple[str, int]
CLIENTS = [redis.RedisCluster, valkey.ValkeyCluster, redis.asyncio.RedisCluster, valkey.asyncio.ValkeyCluster]
# One key for each of three shards.
KEYS = ["b", "c", "a"]


def plus_1000(address: Address) -> Address:
    return address[0], address[1] + 1000


class Cluster:
    """Each node announces its port minus 1000. A second translation would miss it too."""

    def __init__(self) -> None:
        self.offset = -1000
        self.nodes: list[Server] = []
        self._reserved: list[socket.socket] = []

    def add(self) -> Server:
        self.nodes.append(node := Server(*NODE_OPTIONS))
        while not (self._reserve(node.port - 1000) and self._reserve(node.port + 1000)):
            node.kill()
            node.port = free_port()
            node.start()
        node.admin().config_set("cluster-announce-port", node.port + self.offset)
        return node

    def add_replica(self, primary: Server) -> Server:
        node = self.add()
        add_replica(node, primary, [primary])
        return node

    def _reserve(self, port: int) -> bool:
        """Binds `port` without listening, so that a wrong address reaches no other test's server."""
        for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
            self._reserved.append(socket.socket(type=kind))
            try:
                self._reserved[-1].bind((HOST, port))
            except OSError:
                return False
        return True

    def start(self, shards: int) -> list[Server]:
        primaries = [self.add() for _ in range(shards)]
        form_cluster(primaries)
        return primaries

    def end(self) -> None:
        for node in self.nodes:
            node.end()
        for one in self._reserved:
            one.close()


@pytest.fixture
def own_cluster() -> Iterator[Cluster]:
    cluster = Cluster()
    yield cluster
    cluster.end()


@pytest.fixture(scope="module")
def shards() -> Iterator[list[Server]]:
    cluster = Cluster()
    try:
        yield cluster.start(3)
    finally:
        cluster.end()


def client_of(node: Server, remap: Callable[[Address], Any] = plus_1000, kind: Any = redis.RedisCluster) -> Any:
    # A blocking client makes a seed of every node. In some orders, seeds alone reach every key.
    has_one_seed = isinstance(remap, Breakable) and "asyncio" not in kind.__module__
    seeds = {"dynamic_startup_nodes": False} if has_one_seed else {}
    return kind(host=HOST, port=node.port, address_remap=remap, socket_timeout=PATIENCE, **seeds)


def mutex_of(client: Any, **settings: Any) -> Any:
    kind = aio.RedisMutex if "asyncio" in type(client).__module__ else RedisMutex
    return kind(client, **{**PATIENT, **settings})


async def done(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


async def close(client: Any) -> None:
    await done(client.aclose() if hasattr(client, "aclose") else client.close())


async def lock_each_shard(mutex: Any, nodes: list[Server]) -> None:
    for key, node in zip(KEYS, nodes):
        guard = await done(mutex.acquire(key))
        assert node.admin().exists(key)
        await done(guard.release())
        assert not node.admin().exists(key)


@pytest.mark.parametrize("kind", CLIENTS)
@pytest.mark.parametrize("wanted", ["auto", "client"])
async def test_announced_addresses_are_translated_and_seeds_are_not(
    shards: list[Server], kind: Any, wanted: str
) -> None:
    asked: list[Address] = []
    client = client_of(shards[0], lambda address: asked.append(address) or plus_1000(address), kind)
    mutex = mutex_of(client, transport=wanted)
    assert mutex.transport == ("native" if wanted == "auto" else "client")
    await lock_each_shard(mutex, shards)
    # An asyncio client has now replaced its seeds with translated addresses.
    await done(client.ping())
    await lock_each_shard(mutex_of(client, transport=wanted), shards)
    assert set(asked) == {(HOST, node.port - 1000) for node in shards}
    await close(client)


async def test_seed_is_not_taken_for_the_node_that_announces_its_address(own_cluster: Cluster) -> None:
    one, two, three = nodes = own_cluster.start(3)
    ports = {one.port - 1000: one.port, one.port: two.port, three.port - 1000: three.port}
    two.admin().config_set("cluster-announce-port", one.port)
    eventually(lambda: all({it[2][1] for it in cluster_command(node, "SLOTS")} == {*ports} for node in nodes))
    client = client_of(one, lambda address: (HOST, ports[address[1]]), redis.asyncio.RedisCluster)
    await lock_each_shard(mutex_of(client, transport="native"), nodes)


@pytest.mark.parametrize("kind", CLIENTS)
async def test_each_shard_is_reached_with_tls(shards: list[Server], kind: Any, tmp_path: Path) -> None:
    class SameAuthority(Encrypted):
        def _certify(self) -> None:
            if not (self.place / "ca.pem").exists():
                super()._certify()

    proxies = {node.port - 1000: SameAuthority(node, tmp_path) for node in shards}
    try:
        seed = proxies[shards[0].port - 1000]
        settings = {"ssl": True, "ssl_check_hostname": True, "socket_timeout": PATIENCE, **seed.files()}
        client = kind(
            host=HOST, port=seed.port, address_remap=lambda it: ("localhost", proxies[it[1]].port), **settings
        )
        mutex = mutex_of(client)
        await lock_each_shard(mutex, shards)
        assert mutex.transport == "native"
        await close(client)
    finally:
        for proxy in proxies.values():
            proxy.end()


def test_lock_follows_its_slot_to_another_shard(own_cluster: Cluster) -> None:
    source, target, _ = nodes = own_cluster.start(3)
    key, slot = KEYS[0], key_slot(KEYS[0].encode())
    mutex = mutex_of(client_of(source), transport="native")
    guard = mutex.acquire(key)
    cluster_command(target, "SETSLOT", slot, "IMPORTING", cluster_command(source, "MYID"))
    cluster_command(source, "SETSLOT", slot, "MIGRATING", cluster_command(target, "MYID"))
    keys = cluster_command(source, "GETKEYSINSLOT", slot, 100)
    source.admin().migrate(HOST, target.port, keys, 0, PATIENCE * 1000)
    # First by an ASK redirect, and then by MOVED.
    guard.extend(600)
    for node in (target, source, nodes[2]):
        cluster_command(node, "SETSLOT", slot, "NODE", cluster_command(target, "MYID"))
    assert target.admin().pttl(key) > 500_000
    assert mutex.try_acquire(key) is None
    guard.release()
    assert not target.admin().exists(key)


@pytest.mark.parametrize("kind", [redis.RedisCluster, valkey.asyncio.ValkeyCluster])
async def test_failover_pause_lasts_until_the_former_primary_is_reached(own_cluster: Cluster, kind: Any) -> None:
    # Replicas connect to the announced port too, so these nodes announce their own.
    own_cluster.offset = 0
    primaries = own_cluster.start(3)
    replicas = [own_cluster.add_replica(primary) for primary in primaries]
    eventually(lambda: all(len(it) == 4 for node in own_cluster.nodes for it in cluster_command(node, "SLOTS")))
    former, free = primaries[0], f"{{{KEYS[0]}}}free"
    with contextlib.ExitStack() as stack:
        relays = {node.port: stack.enter_context(Relay(node.port)) for node in own_cluster.nodes}
        client = client_of(primaries[1], lambda address: (HOST, relays[address[1]].port), kind)
        # A pause that runs its full length outlasts PATIENCE.
        mutex = mutex_of(client, expiry=10 * LONG_LEASE, longest_lease=10 * LONG_LEASE)
        guard = await done(mutex.acquire(KEYS[0]))
        relay = relays.pop(former.port)
        cluster_command(replicas[0], "FAILOVER")
        eventually(lambda: promoted(replicas[0].admin()) and follows(former.admin()))

        await done(guard.extend(5 * LONG_LEASE))
        with pytest.raises(MutexPausedError):
            await done(mutex.acquire(free, block_time=3))
        assert relays[replicas[0].port].requests

        relay.requests.clear()
        relays[former.port] = relay
        await done((await done(mutex.acquire(free))).release())
        assert any(b"INFO" in request for request in relay.requests)
        assert await done(mutex.try_acquire(KEYS[0])) is None
        await done(guard.release())
        await close(client)


class Breakable:
    """Works for redis-py, which calls it on the test's thread, and then misbehaves elsewhere."""

    def __init__(self, fault: Callable[[], object]) -> None:
        self.fault: Any = fault
        self._thread = threading.get_ident()

    def __call__(self, address: Address) -> object:
        return self.fault() if self.fault and threading.get_ident() != self._thread else plus_1000(address)


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        (lambda: {}["lost"], "address_remap: KeyError: 'lost'"),
        (sys.exit, "address_remap: SystemExit"),
        *[
            (lambda result=result: result, r"address_remap: .*must return \(host, port\)")
            for result in (None, "host:1", (HOST,), (None, 1), ("", 1), (HOST, "x"), (HOST, 0), (HOST, 65536))
        ],
    ],
)
def test_failing_callback_is_named_in_the_error(shards: list[Server], fault: Any, message: str) -> None:
    remap = Breakable(fault)
    mutex = mutex_of(client_of(shards[0], remap), transport="native")
    with pytest.raises(MutexUnavailableError, match=message):
        for key in KEYS:
            mutex.holder(key)
    remap.fault = None
    mutex.acquire(KEYS[1]).release()


@pytest.mark.timed
def test_hanging_callback_is_named_in_the_error(shards: list[Server]) -> None:
    ends = threading.Event()
    mutex = mutex_of(client_of(shards[0], Breakable(ends.wait)), transport="native", reply_timeout=1)
    try:
        with pytest.raises(MutexUnavailableError, match="address_remap"):
            for key in KEYS:
                mutex.holder(key)
    finally:
        ends.set()


@pytest.mark.parametrize("kind", [redis.RedisCluster, redis.asyncio.RedisCluster])
async def test_clients_with_different_callbacks_share_no_connection(shards: list[Server], kind: Any) -> None:
    working, broken = (mutex_of(client_of(shards[0], remap, kind)) for remap in (plus_1000, Breakable(int)))
    await lock_each_shard(working, shards)
    with pytest.raises(MutexUnavailableError, match="address_remap"):
        for key in KEYS:
            await done(broken.holder(key))


class Service:
    """Its callback refers to the client."""

    def __init__(self, node: Server, kind: Any = redis.RedisCluster) -> None:
        self.client = client_of(node, self.remap, kind)

    def remap(self, address: Address) -> Address:
        return plus_1000(address)


@pytest.mark.parametrize("kind", CLIENTS)
async def test_connection_keeps_neither_client_nor_callback_alive(shards: list[Server], kind: Any) -> None:
    service = Service(shards[0], kind)
    await lock_each_shard(mutex_of(service.client, transport="native"), shards)
    reference = weakref.ref(service)
    del service
    await asyncio.to_thread(eventually, lambda: gc.collect() >= 0 and reference() is None)


def test_guard_keeps_the_callback_until_it_is_dropped(shards: list[Server]) -> None:
    service = Service(shards[0])
    guard, reference = mutex_of(service.client, transport="native").acquire(KEYS[1]), weakref.ref(service)
    del service
    gc.collect()
    assert reference() is not None
    del guard
    eventually(lambda: gc.collect() >= 0 and reference() is None and not shards[1].admin().exists(KEYS[1]))


def test_callback_without_weak_references_works(shards: list[Server]) -> None:
    class Slotted:
        __slots__ = ()
        __call__ = staticmethod(plus_1000)

    mutex_of(client_of(shards[0], Slotted()), transport="native").acquire(KEYS[1]).release()


def test_client_cannot_vote_in_a_quorum(shards: list[Server], server: Server) -> None:
    with pytest.raises(MutexConfigError, match="address_remap"):
        RedisMutex([client_of(shards[0]), server.url])


PROGRAM = f"""
import os, sys, redis
from redismutex import RedisMutex
client = redis.RedisCluster("{HOST}", int(sys.argv[1]), address_remap=lambda it: (it[0], it[1] + 1000))
def use(mutex, transport):
    assert mutex.transport == transport
    for key in {KEYS}:
        mutex.acquire(key, block_time={PATIENCE}).release()
"""
FORK = """
mutex = RedisMutex(client)
use(mutex, "native")
if os.fork() == 0:
    use(mutex, "native")
    os._exit(0)
assert os.wait()[1] == 0
use(mutex, "native")
"""
GEVENT = """
use(RedisMutex(client), "client")
use(RedisMutex(client, transport="native"), "native")
"""


@pytest.mark.parametrize("script", [PROGRAM + FORK, PATCH["gevent"] + PROGRAM + GEVENT], ids=["fork", "gevent"])
@unix_only
def test_callback_works_in_other_runtimes(shards: list[Server], script: str) -> None:
    ran = run_program([sys.executable, "-c", script, str(shards[0].port)])
    assert ran.returncode == 0, ran.stderr
