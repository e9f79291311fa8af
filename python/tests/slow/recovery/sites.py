"""Deployments behind names, and what an operator or a failure does to their servers."""

from __future__ import annotations

import itertools
import time
from urllib.parse import urlencode

import redis
from redis.crc import key_slot

from support import clusters, deployments
from support.clusters import cluster_command
from support.deployments import SERVICE
from support.servers import follows, promoted
from support.waiting import PATIENCE, eventually

from .settings import PASSWORD, PORT, TAGS, USER


class Site(deployments.Single):
    """Servers behind names. `primaries[0]` has the clients' keys."""

    name_count = 1

    def __init__(self, network, lease):
        super().__init__(network)
        self.network = network
        self.lease = lease
        self.names = [network.new_name() for _ in range(self.name_count)]

    def build(self):
        super().build()
        self.refresh_names()

    def urls(self, password=PASSWORD, **parameters):
        scheme = self.scheme
        if self.network.ca_file:
            scheme = scheme.replace("redis", "rediss")
            parameters["ssl_ca_certs"] = self.network.ca_file
        locations = self.locations([f"{name}:{PORT}" for name in self.names])
        return [f"{scheme}://{USER}:{password}@{it}?{urlencode(parameters)}".rstrip("?") for it in locations]

    def point_names(self, nodes):
        for name, node in itertools.zip_longest(self.names, nodes[: self.name_count]):
            self.network.point(name, node)

    def refresh_names(self):
        self.point_names(self.entry_points())

    def abandon_names(self):
        """The old clients' names stay where they are, like IP addresses. New clients get others."""
        abandoned = self.names
        self.names = [self.network.new_name() for _ in abandoned]
        self.refresh_names()
        return abandoned

    def voters(self):
        """The servers without which the clients' keys cannot be locked."""
        return self.primaries[:1]

    def stop_all(self, how="refusing"):
        for node in self.network.living():
            node.stop(how)


class Address(Site):
    def replace_primary(self, fate, index=0):
        """Promotes a new replica once `fate` has befallen the primary, and returns the old one."""
        old = self.primaries[index]
        new = self.new_replica(old)
        fate(old)
        new.ask("REPLICAOF", "NO", "ONE")
        self.primaries[index] = new
        self.refresh_names()
        return old

    def roll(self, how):
        for index in range(len(self.primaries)):
            self.replace_primary(lambda old: old.stop(how), index)
            time.sleep(1)


class Quorum(Address, deployments.Quorum):
    name_count = 3

    def voters(self):
        return self.primaries[:2]


class Sentinel(Site, deployments.Sentinel):
    name_count = sentinel_count = 3
    down_after = 1.5
    sentinel_lines = (f"sentinel failover-timeout {SERVICE} 3000",)

    def refresh_names(self):
        super().refresh_names()
        self.await_sentinels(lambda state: state["num-other-sentinels"] >= 2 and state["num-slaves"])

    def await_sentinels(self, check):
        living = [it.admin() for it in self.sentinels if it.is_up]
        # After a stall, a Sentinel does nothing for 30 s.
        eventually(lambda: all(check(it.sentinel_master(SERVICE)) for it in living), 2 * PATIENCE)

    def replace_primary(self, fate):
        old = self.primaries[0]
        new = self.replicas.pop()
        self.primaries = [new]
        fate(old)
        self.await_sentinels(lambda state: state["ip"] == new.host)
        return old

    def switch_over(self):
        def begins():
            """Once the Sentinel knows the replica well."""
            try:
                return self.sentinels[0].ask("SENTINEL", "FAILOVER", SERVICE)
            except redis.ResponseError:
                return False

        old = self.replace_primary(lambda _: eventually(begins))
        old.ask("REPLICAOF", self.primaries[0].host, PORT)
        self.replicas.append(old)
        eventually(lambda: follows(old.admin()))

    def roll(self, how):
        for index, old in enumerate(self.sentinels):
            # Helm charts derive the id from the pod's name, so the successor has it too.
            identity = old.ask("SENTINEL", "MYID").decode()
            old.stop(how)
            self.sentinels[index] = self.new_sentinel(f"sentinel myid {identity}")
            self.refresh_names()
        self.replace_primary(lambda old: old.stop(how))
        self.add_replica()


def announced_owners(node):
    return {entry[2][0].decode() for entry in cluster_command(node, "SLOTS")}


class Cluster(Site, deployments.Cluster):
    primary_count = len(TAGS)
    replica_count = 0

    @property
    def lines(self):
        return (
            *deployments.Cluster.lines,
            "repl-ping-replica-period 1",
            "cluster-allow-replica-migration no",
            # Only an event changes the roles, and never a stall.
            "cluster-replica-no-failover yes",
            # A holder can outlast a failover only if the timeout is shorter than its lease.
            f"cluster-node-timeout {1000 * (self.lease - 1)}",
        )

    def give_name(self, node):
        name = self.network.new_name()
        self.network.point(name, node)
        node.announce(name)
        return name

    def announce_names(self):
        self.announced_names = [self.give_name(node) for node in self.primaries]
        eventually(lambda: all(announced_owners(it) == set(self.announced_names) for it in self.primaries))

    def await_agreement(self):
        def agrees(node):
            return announced_owners(node) == {it.host for it in self.primaries} and clusters.is_ready(node)

        eventually(lambda: all(map(agrees, self.primaries)))
        self.refresh_names()

    def replace_primary(self, fate, index=0, is_planned=False):
        old = self.primaries[index]
        old_id = cluster_command(old, "MYID")
        new = self.new_replica(old)
        self.primaries[index] = new
        if is_planned:
            clusters.fail_over(new)
            self.await_agreement()
            # The time in which a pod ends, and still redirects.
            time.sleep(0.7)
            fate(old)
        else:
            fate(old)
            cluster_command(new, "FAILOVER", "TAKEOVER")
            eventually(lambda: promoted(new.admin()))
            self.await_agreement()
        self.forget(old_id)
        return old

    def forget(self, node_id):
        for node in self.primaries:
            try:
                cluster_command(node, "FORGET", node_id)
            except redis.ResponseError as error:
                # Since Redis 7.2, the nodes tell each other.
                if "Unknown node" not in str(error):
                    raise

    def roll(self, how):
        for index in range(len(self.primaries)):
            self.replace_primary(lambda old: old.stop(how), index, is_planned=True)

    def move_slots(self, source, target, slots):
        def set_slots(node, state, peer):
            peer_id = cluster_command(peer, "MYID")
            with node.admin().pipeline(transaction=False) as pipeline:
                for slot in slots:
                    pipeline.execute_command("CLUSTER", "SETSLOT", slot, state, peer_id)
                pipeline.execute()

        set_slots(target, "IMPORTING", source)
        set_slots(source, "MIGRATING", target)
        while keys := [key for key in source.ask("KEYS", "*") if key_slot(key) in slots]:
            for key in keys:
                source.ask("MIGRATE", target.host, PORT, key, 0, PATIENCE * 1000, "REPLACE")
        set_slots(target, "NODE", target)
        set_slots(source, "NODE", target)


class Cluster3(Cluster):
    """A cluster whose URL has a name for each primary."""

    name_count = 3

    def list_addresses(self):
        """Puts IP addresses into the URL. The clients' shard is last, so they meet another seed too."""
        self.names = [node.host for node in reversed(self.primaries)]
