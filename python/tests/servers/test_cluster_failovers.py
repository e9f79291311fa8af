"""Failovers in a cluster, beside mutexes that hold locks."""

import contextlib
import subprocess
import sys
import threading
import time

import pytest

from redismutex import MutexError, RedisMutex
from support import busy_mutexes
from support.clusters import NODE_OPTIONS, add_replica, cluster_command, fail_over, form_cluster, slots_of
from support.host import unix_only
from support.servers import promoted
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


@unix_only
@pytest.mark.timed
def test_primary_that_wakes_after_its_failover_grants_nothing(own_server):
    nodes = [own_server(*NODE_OPTIONS, "--cluster-node-timeout", "3000") for _ in range(4)]
    old, *others, new = nodes
    form_cluster([old, *others])
    add_replica(new, old, [old, *others])
    key = "{b}"
    assert cluster_command(old, "KEYSLOT", key) in slots_of(0, 3)
    url = f"redis+cluster://{others[0].host}:{others[0].port}?longest_lease=2"
    # Mutexes with equal settings would share their connection, which two processes do not.
    idle, busy = (RedisMutex(url, expiry=2, renew=True, reply_timeout=PATIENCE + it) for it in range(2))
    idle.acquire(key, block_time=PATIENCE).release()
    old.signal("SIGSTOP")
    eventually(lambda: promoted(new.admin()))
    with busy.acquire(key, block_time=PATIENCE):
        threading.Timer(0.3, old.signal, ["SIGCONT"]).start()
        second = None
        with contextlib.suppress(MutexError):
            second = idle.try_acquire(key)
        assert second is None, "two holders"
