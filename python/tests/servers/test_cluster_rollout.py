"""Mutexes of a cluster client whose nodes are all replaced by others at new addresses."""

import gc
import weakref

import pytest
import redis

from redismutex import MutexPausedError, RedisMutex
from support.clusters import NODE_OPTIONS, form_cluster
from support.waiting import PATIENCE


def test_kept_mutex_gets_the_present_nodes_and_remembers_the_old_ones(own_server):
    old = [own_server(*NODE_OPTIONS) for _ in range(2)]
    new = [own_server(*NODE_OPTIONS, young=True) for _ in range(2)]
    form_cluster(old)
    form_cluster(new)
    client, idle_client = (redis.RedisCluster(old[0].host, old[0].port) for _ in range(2))
    # This one opens the connection that `used` shares.
    of_idle_client = RedisMutex(idle_client, reply_timeout=PATIENCE)
    used = RedisMutex(client, reply_timeout=PATIENCE)
    unused = RedisMutex(client, reply_timeout=PATIENCE + 1)
    for mutex, key in (of_idle_client, "a"), (used, "b"):
        mutex.try_acquire(key).release()

    for node in old:
        node.kill()
    client.nodes_manager.startup_nodes = redis.RedisCluster(new[0].host, new[0].port).nodes_manager.startup_nodes

    assert unused.holder("b") is None
    # Only a client that knew the old server can tell that this one lacks its locks.
    with pytest.raises(MutexPausedError):
        used.try_acquire("b")

    reference = weakref.ref(idle_client)
    del idle_client, of_idle_client
    gc.collect()
    assert reference() is None
