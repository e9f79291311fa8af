"""Planned failovers of all shards of a cluster, beside mutexes that hold locks."""

import subprocess
import sys
import time

import redis

from support import busy_mutexes
from support.servers import follows, port_of, promoted
from support.waiting import PATIENCE, eventually

HOST = "127.0.0.1"
OPTIONS = (
    *("--cluster-enabled", "yes"),
    *("--cluster-replica-no-failover", "yes"),
    *("--repl-diskless-sync-delay", "0"),
    *("--repl-ping-replica-period", "1"),
)
MUTEXES = 12
ROUNDS = 8


def ask(node, *words):
    return node.execute_command("CLUSTER", *words, NEVER_DECODE=True)


def start_cluster(own_server):
    """Three primaries, and a replica of each."""
    nodes = [redis.Redis(HOST, own_server(*OPTIONS).port, socket_timeout=PATIENCE, protocol=2) for _ in range(6)]
    for at, node in enumerate(nodes):
        ask(node, "SET-CONFIG-EPOCH", at + 1)
        for other in nodes[:at]:
            ask(node, "MEET", HOST, port_of(other))
    primaries, replicas = nodes[:3], nodes[3:]
    for at, node in enumerate(primaries):
        ask(node, "ADDSLOTS", *range(16384 * at // 3, 16384 * (at + 1) // 3))
    eventually(lambda: all(b"cluster_state:ok" in ask(node, "INFO") for node in nodes))
    for primary, replica in zip(primaries, replicas):
        ask(replica, "REPLICATE", ask(primary, "MYID"))
    return primaries, replicas


def fail_over(replica):
    """Asks again if the server has given up, which it does after five seconds."""
    asked = []

    def has_taken_over():
        if follows(replica) and (not asked or time.monotonic() > asked[-1] + 6):
            ask(replica, "FAILOVER")
            asked.append(time.monotonic())
        return promoted(replica)

    eventually(has_taken_over)


def test_mutexes_keep_locking_through_planned_failovers(own_server):
    primaries, replicas = start_cluster(own_server)
    nodes = primaries + replicas
    url = f"redis+cluster://{HOST}:{port_of(nodes[0])}?longest_lease=3"
    command = [sys.executable, busy_mutexes.__file__, url, str(MUTEXES), str(PATIENCE)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:

        def count_working():
            print(file=program.stdin, flush=True)
            return program.stdout.readline().strip()

        try:
            assert count_working() == str(MUTEXES)
            for _ in range(ROUNDS):
                # Renewals open a second connection to each primary.
                time.sleep(2)
                # A primary votes only for a node that it knows as a replica.
                eventually(lambda: all(ask(node, "NODES").count(b"slave") == 3 for node in nodes))
                for replica in replicas:
                    fail_over(replica)
                    time.sleep(0.3)
                primaries, replicas = replicas, primaries
                assert count_working() == str(MUTEXES)
        finally:
            program.kill()
