"""The holder of a timed `Lock` stays alone when the server forgets it, in a block or with a
heartbeat. All runtimes and kinds of lock share one failover, since each failover costs a pause.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import subprocess
import sys
import time

import pytest
import redis

from redismutex import MutexPausedError
from support.host import ROOT, unix_only
from support.lock_holders import cells, connect, timed_lock
from support.marks import slow_except
from support.runtimes import PATCH
from support.servers import follows, port_of, promoted
from support.waiting import PATIENCE, eventually

RUNTIMES = ("threads", "asyncio", "gevent")


class Restart:
    """Servers that crash, and start from an old snapshot."""

    def __init__(self, servers):
        self.servers, self.ports = servers, [server.port for server in servers]

    def stop_copying(self):
        for server in self.servers:
            server.client().save()

    def crash(self):
        for server in self.servers:
            server.kill()
        for server in self.servers:
            server.start()


class Failover:
    """A primary that crashes, and is replaced by a replica that has fallen behind."""

    def __init__(self, ports, primary, replica, promote):
        self.ports, self.primary, self.replica, self.promote = ports, primary, replica, promote

    def stop_copying(self):
        self.replica.config_set("masterauth", "wrong")
        self.replica.client_kill_filter(_type="master")

    def crash(self):
        assert self.primary.keys("*:block") and not self.replica.keys("*:block")
        os.kill(self.primary.info("server")["process_id"], signal.SIGKILL)
        eventually(lambda: accepts(*self.promote))
        eventually(lambda: promoted(self.replica))


def accepts(server, *command):
    with contextlib.suppress(redis.ResponseError):
        return server.execute_command(*command)


def takes(lock):
    with contextlib.suppress(MutexPausedError):
        return lock.acquire(blocking=False)


def client_at(port):
    return redis.Redis(host="127.0.0.1", port=port, socket_timeout=PATIENCE)


@pytest.fixture
def forgetful_single(own_server):
    return Restart([own_server()])


@pytest.fixture
def forgetful_quorum(own_server):
    return Restart([own_server() for _ in range(3)])


@pytest.fixture
def forgetful_sentinel(sentinel, own_server):
    port, primary = sentinel
    primary.config_set("repl-diskless-sync-delay", 0)
    replica = client_at(own_server("--replicaof", f"127.0.0.1 {port_of(primary)}").port)
    eventually(lambda: follows(replica))
    watcher = client_at(port)
    # Otherwise the Sentinel looks for replicas only after 10 s.
    watcher.execute_command("SENTINEL", "RESET", "it")
    eventually(lambda: any(known["runid"] for known in watcher.sentinel_slaves("it")))
    return Failover([port], primary, replica, (watcher, "SENTINEL", "FAILOVER", "it"))


@pytest.fixture
def forgetful_cluster(cluster, own_server):
    cluster.config_set("repl-diskless-sync-delay", 0)
    replica = client_at(own_server("--cluster-enabled", "yes").port)
    replica.execute_command("CLUSTER", "MEET", "127.0.0.1", port_of(cluster))
    eventually(lambda: accepts(replica, "CLUSTER", "REPLICATE", cluster.execute_command("CLUSTER", "MYID")))
    eventually(lambda: follows(replica))
    # Clients learn of the replica from CLUSTER SLOTS, which lists it once it has copied a write.
    cluster.set("copied", 1)
    eventually(lambda: len(cluster.execute_command("CLUSTER", "SLOTS")[0]) == 4)
    ports = [port_of(cluster), port_of(replica)]
    return Failover(ports, cluster, replica, (replica, "CLUSTER", "FAILOVER", "TAKEOVER"))


@contextlib.contextmanager
def holder_process(runtime, topology, ports):
    script = f"{PATCH.get(runtime, '')}\nfrom support.lock_holders import main\nmain{runtime, topology, ports}"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", script], cwd=ROOT / "python/tests", **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


@unix_only
@pytest.mark.timed
@pytest.mark.parametrize("topology", slow_except(["single", "sentinel", "cluster", "quorum"], "sentinel"))
def test_blocks_and_heartbeats_stay_alone_when_the_server_forgets_them(topology, request):
    servers = request.getfixturevalue(f"forgetful_{topology}")
    conn = connect(redis, topology, servers.ports)
    rivals = [timed_lock(conn, name) for runtime in RUNTIMES for name, _, _ in cells(topology, runtime)]
    # The rivals' client knows the server before the crash, since a new one would see no restart.
    with timed_lock(conn, "{it}:before"):
        pass
    servers.stop_copying()

    def second_holders():
        return [rival.name for rival in rivals if takes(rival)]

    def pause_is_over():
        time.sleep(0.5)
        with contextlib.suppress(redis.ConnectionError):
            is_over = takes(timed_lock(conn, f"{{it}}:free:{time.monotonic()}"))
            assert second_holders() == []
            return is_over

    with contextlib.ExitStack() as stack:
        holders = [stack.enter_context(holder_process(runtime, topology, servers.ports)) for runtime in RUNTIMES]
        for holder in holders:
            assert select.select([holder.stdout], [], [], PATIENCE)[0]
            assert holder.stdout.readline().startswith(b"holding")
        servers.crash()
        eventually(pause_is_over)
        for holder in holders:
            holder.stdin.close()
        assert [holder.wait(PATIENCE) for holder in holders] == [0] * len(holders)
    for rival in rivals:
        with rival:
            assert rival.owned()
