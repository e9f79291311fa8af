"""Prints for how long a new process gets no lock after each event, with no settings.

Run `python python/bench/prices.py` on Linux, with this package installed and Redis 7 or newer. The
table is in docs/reference/comparison.md.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

import redis

import redismutex
from support.replicas import PRIMARY_OPTIONS, add_replicas
from support.servers import REMOTE_HOST, REMOTE_OPTIONS, Server, promoted, running_sentinel
from support.waiting import eventually

LIBRARIES = ("redismutex", "redis-py")
#: redis-py's lock never expires by default, so it gets our default lease.
LEASE_SECONDS = 7
#: No event makes a call wait this long.
BLOCK_SECONDS = 120
#: Reads the server's address and a key from stdin, and holds that lock until it is killed.
CLIENT = f"""
import sys, time, redis, redismutex
print(flush=True)
scheme, host, port, key = sys.stdin.readline().split()
is_sentinel = scheme == "redis+sentinel"
if sys.argv[1] == "redismutex":
    url = f"{{scheme}}://{{host}}:{{port}}/{{'it' if is_sentinel else 0}}"
    guard = redismutex.RedisMutex(url).acquire(key, block_time={BLOCK_SECONDS})
else:
    client = redis.Sentinel([(host, int(port))]).master_for("it") if is_sentinel else redis.Redis(host, int(port))
    assert client.lock(key, timeout={LEASE_SECONDS}).acquire()
print("held", flush=True)
time.sleep({10 * BLOCK_SECONDS})
"""


class Scene(ExitStack):
    """The servers and the two clients of one measurement. All end with the `with` block."""

    def __init__(self, library: str) -> None:
        super().__init__()
        # They start before the event, so that their imports do not count.
        self.holder = self._client(library)
        self.newcomer = self._client(library)

    def _client(self, library: str) -> subprocess.Popen[str]:
        command = [sys.executable, "-c", CLIENT, library]
        pipe = subprocess.PIPE
        client = self.enter_context(
            subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, text=True)
        )
        self.callback(client.kill)
        _read(client)
        return client

    def server(self, *options: str, young: bool = False) -> Server:
        server = Server(*REMOTE_OPTIONS, *PRIMARY_OPTIONS, "--logfile", os.devnull, *options, young=young)
        self.callback(server.end)
        return server


def _read(client: subprocess.Popen[str]) -> str:
    assert client.stdout is not None
    return client.stdout.readline()


def take(
    client: subprocess.Popen[str], port: int, key: str, host: str = REMOTE_HOST, scheme: str = "redis"
) -> float:
    """Returns the seconds until `client` has the lock."""
    began = time.monotonic()
    print(scheme, host, port, key, file=client.stdin, flush=True)
    if _read(client) != "held\n":
        raise RuntimeError("a client has ended without its lock")
    return time.monotonic() - began


def killed_holder(scene: Scene) -> float:
    """The lock's holder is killed."""
    port = scene.server().port
    take(scene.holder, port, "held")
    scene.holder.kill()
    return take(scene.newcomer, port, "held")


def local_start(scene: Scene) -> float:
    """Redis starts for the first time, at `localhost`."""
    return take(scene.newcomer, scene.server(young=True).port, "free", host="localhost")


def remote_start(scene: Scene) -> float:
    """Redis starts for the first time, at another address."""
    return take(scene.newcomer, scene.server(young=True).port, "free")


def _restart(scene: Scene, server: Server) -> float:
    take(scene.holder, server.port, "held")
    server.kill()
    server.start()
    return take(scene.newcomer, server.port, "free")


def restart_with_data(scene: Scene) -> float:
    """Redis restarts with its data."""
    return _restart(scene, scene.server("--appendonly", "yes", "--appendfsync", "always"))


def empty_restart(scene: Scene) -> float:
    """Redis restarts without its data."""
    return _restart(scene, scene.server())


def moved_address(scene: Scene) -> float:
    """A replica takes over the address of its primary."""
    primary = scene.server()
    [replica] = add_replicas(primary, scene.server, count=1)
    take(scene.holder, primary.port, "held")
    primary.kill()
    with replica.admin() as admin:
        admin.replicaof("NO", "ONE")
        admin.config_set("port", primary.port)
    return take(scene.newcomer, primary.port, "free")


def sentinel_failover(scene: Scene) -> float:
    """Sentinel promotes a replica after a crash."""
    primary = scene.server()
    [replica] = add_replicas(primary, scene.server, count=1)
    monitor = f"sentinel monitor it {REMOTE_HOST} {primary.port} 1"
    port = scene.enter_context(running_sentinel(monitor, "sentinel down-after-milliseconds it 3000"))
    sentinel = redis.Sentinel([("127.0.0.1", port)])
    eventually(lambda: sentinel.discover_slaves("it"))
    take(scene.holder, port, "held", "127.0.0.1", "redis+sentinel")
    primary.kill()
    eventually(lambda: promoted(replica.admin()))
    eventually(lambda: sentinel.sentinels[0].sentinel_master("it")["port"] == replica.port)
    return take(scene.newcomer, port, "free", "127.0.0.1", "redis+sentinel")


EVENTS = [
    killed_holder,
    local_start,
    remote_start,
    restart_with_data,
    empty_restart,
    moved_address,
    sentinel_failover,
]


def measure(event: Callable[[Scene], float], library: str) -> float:
    with Scene(library) as scene:
        return event(scene)


def main(runs: int) -> None:
    print(f"redismutex {redismutex.__version__}, redis-py {redis.__version__}\n")
    print(f"| event | {' | '.join(LIBRARIES)} |\n|---|--:|--:|")
    for event in EVENTS:
        # The runs only wait, so they run side by side.
        with ThreadPoolExecutor(runs) as pool:
            times = [statistics.median(pool.map(measure, [event] * runs, [it] * runs)) for it in LIBRARIES]
        print(f"| {event.__doc__} | {' | '.join(f'{it:.1f} s' for it in times)} |", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3, help="how often to measure (default: 3)")
    main(parser.parse_args().runs)
