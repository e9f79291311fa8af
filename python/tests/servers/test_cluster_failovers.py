"""Planned failovers of all shards of a cluster, beside mutexes that hold locks."""

import subprocess
import sys
import time

import pytest

from support import busy_mutexes
from support.clusters import NODE_OPTIONS, add_replica, cluster_command, fail_over, form_cluster
from support.waiting import PATIENCE, eventually

MUTEXES = 12
ROUNDS = 8


@pytest.mark.slow
@pytest.mark.timed
def test_mutexes_keep_locking_through_planned_failovers(own_server):
    nodes = [own_server(*NODE_OPTIONS, "--cluster-replica-no-failover", "yes") for _ in range(6)]
    primaries, replicas = nodes[:3], nodes[3:]
    form_cluster(primaries)
    for primary, replica in zip(primaries, replicas):
        add_replica(replica, primary, primaries)
    url = f"redis+cluster://{nodes[0].host}:{nodes[0].port}?longest_lease=3"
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
                eventually(lambda: all(cluster_command(node, "NODES").count(b"slave") == 3 for node in nodes))
                for replica in replicas:
                    fail_over(replica)
                    time.sleep(0.3)
                primaries, replicas = replicas, primaries
                assert count_working() == str(MUTEXES)
        finally:
            program.kill()
