"""The topologies, and what an operator or a failure does to their servers."""

from __future__ import annotations

import itertools
import time
from urllib.parse import urlencode

import redis
from redis.crc import key_slot

from support import clusters
from support.clusters import cluster_command
from support.servers import follows, promoted
from support.waiting import PATIENCE, eventually

from .network import Node
from .settings import PASSWORD, PORT, TAGS, USER


class Deployment:
    """Servers behind names. `primaries[0]` has the clients' keys."""

    name_count = 1

    def __init__(self, network, lease):
        self.network = network
        self.lease = lease
        self.primaries = []
        self.names = [network.new_name() for _ in range(self.name_count)]

    def urls(self, password=PASSWORD, **parameters):
        scheme = "redis"
        if self.network.ca_file:
            scheme = "rediss"
            parameters["ssl_ca_certs"] = self.network.ca_file
        hosts = [f"{name}:{PORT}" for name in self.names]
        urls = self.format_urls(scheme, f"{USER}:{password}", hosts)
        return [f"{url}?{urlencode(parameters)}".rstrip("?") for url in urls]

    def point_names(self, nodes):
        for name, node in itertools.zip_longest(self.names, nodes[: self.name_count]):
            self.network.point(name, node)

    def refresh_names(self):
        self.point_names(self.primaries)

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

    def new_replica(self, primary):
        replica = Node(self.network, "--replicaof", primary.host, str(PORT))
        eventually(lambda: follows(replica.admin()))
        return replica


class Address(Deployment):
    def build(self):
        self.primaries = [Node(self.network) for _ in self.names]
        self.refresh_names()

    def format_urls(self, scheme, login, hosts):
        return [f"{scheme}://{login}@{host}/0" for host in hosts]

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


class Quorum(Address):
    name_count = 3

    def voters(self):
        return self.primaries[:2]


class Sentinel(Deployment):
    name_count = 3

    def build(self):
        self.primaries = [Node(self.network)]
        self.replica = self.new_replica(self.primaries[0])
        self.install_sentinels()

    def format_urls(self, scheme, login, hosts):
        return [f"{scheme}+sentinel://{login}@{','.join(hosts)}/main/0"]

    def new_sentinel(self, *more_config):
        config = (
            f"sentinel monitor main {self.primaries[0].host} {PORT} 2",
            "sentinel down-after-milliseconds main 1500",
            "sentinel failover-timeout main 3000",
        )
        return Node(self.network, sentinel_config=config + more_config)

    def install_sentinels(self):
        self.sentinels = [self.new_sentinel() for _ in self.names]
        self.refresh_names()

    def refresh_names(self):
        self.point_names(self.sentinels)
        self.await_sentinels(lambda state: state["num-other-sentinels"] >= 2 and state["num-slaves"])

    def await_sentinels(self, check):
        living = [it.admin() for it in self.sentinels if it.is_up]
        # After a stall, a Sentinel does nothing for 30 s.
        eventually(lambda: all(check(it.sentinel_master("main")) for it in living), 2 * PATIENCE)

    def replace_primary(self, fate):
        old = self.primaries[0]
        self.primaries = [self.replica]
        fate(old)
        self.await_sentinels(lambda state: state["ip"] == self.replica.host)
        return old

    def switch_over(self):
        def begins():
            """Once the Sentinel knows the replica well."""
            try:
                return self.sentinels[0].ask("SENTINEL", "FAILOVER", "main")
            except redis.ResponseError:
                return False

        old = self.replace_primary(lambda _: eventually(begins))
        old.ask("REPLICAOF", self.replica.host, PORT)
        self.replica = old
        eventually(lambda: follows(old.admin()))

    def roll(self, how):
        for index, old in enumerate(self.sentinels):
            # Helm charts derive the id from the pod's name, so the successor has it too.
            identity = old.ask("SENTINEL", "MYID").decode()
            old.stop(how)
            self.sentinels[index] = self.new_sentinel(f"sentinel myid {identity}")
            self.refresh_names()
        self.replace_primary(lambda old: old.stop(how))
        self.replica = self.new_replica(self.primaries[0])


def announced_owners(node):
    return {entry[2][0].decode() for entry in cluster_command(node, "SLOTS")}


class Cluster(Deployment):
    OPTIONS = (
        *clusters.NODE_OPTIONS,
        *("--cluster-require-full-coverage", "no"),
        *("--cluster-allow-replica-migration", "no"),
        # Only an event changes the roles, and never a stall.
        *("--cluster-replica-no-failover", "yes"),
    )

    def new_node(self, kind=Node, host=None):
        # A holder can outlast a failover only if the timeout is shorter than its lease.
        timeout_ms = 1000 * (self.lease - 1)
        return kind(self.network, *self.OPTIONS, "--cluster-node-timeout", str(timeout_ms), host=host)

    def build(self):
        self.primaries = [self.new_node() for _ in TAGS]
        clusters.form_cluster(self.primaries)
        self.refresh_names()

    def format_urls(self, scheme, login, hosts):
        return [f"{scheme}+cluster://{login}@{','.join(hosts)}"]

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
        new = self.new_node()
        clusters.add_replica(new, old, self.primaries)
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
